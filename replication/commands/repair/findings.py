"""`Finding`: one thing that only the losing journal has; and the file of JSON lines that has all of them."""

import os
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from math import isfinite
from pathlib import Path
from tempfile import mkstemp
from typing import Any, BinaryIO, Literal

import msgspec

from calliope.runtime.instants import EPOCH
from calliope.stores.files import sync_folder
from calliope.stores.plain_payloads import decode_untyped
from calliope.stores.versioned import Item
from crdts import EncodedValue
from replication.errors import ReplicationError

Outcome = Literal[
    "writable", "written", "partly writable", "partly written", "left out", "unknown", "needless", "local", "lost"
]

INCOMPLETE: tuple[Outcome, ...] = ("partly writable", "partly written", "left out", "unknown")
"""The outcomes that a person must look at."""


@dataclass(slots=True)
class Finding:
    """One thing that only the losing journal has, or may have.

    Attributes:
        kind: what it is, such as "events" or "key".
        name: its stream or key.
        summary: its content in a few words.
        outcome: what a repair does with it, or has done.
        reasons: why it is not written, or why a part of it is not.
        content: its whole content, for the file.
    """

    kind: str
    name: str
    summary: str
    outcome: Outcome = "writable"
    reasons: list[str] = field(default_factory=list)
    content: dict[str, Any] = field(default_factory=dict)

    def end_as(self, outcome: Outcome, reason: str) -> None:
        """Set the outcome, and add its reason."""
        self.outcome = outcome
        self.reasons.append(reason)

    def line(self) -> bytes:
        """Return the finding as JSON."""
        head = {"kind": self.kind, "name": self.name, "summary": self.summary}
        return as_json(head | {"outcome": self.outcome, "reasons": self.reasons} | self.content)


def as_json(value: Any) -> bytes:
    """Return any value as JSON. Equal values give equal bytes."""
    return msgspec.json.encode(_plain(value))


def _plain(value: Any) -> Any:
    if value is None or isinstance(value, str | int) or (isinstance(value, float) and isfinite(value)):
        return value
    if isinstance(value, bytes | EncodedValue):
        return {"base64": b64encode(value if isinstance(value, bytes) else value.data).decode()}
    if isinstance(value, Mapping):
        if all(type(key) is str for key in value):
            return {key: _plain(each) for key, each in value.items()}
        return {"pairs": _plain(list(value.items()))}
    if isinstance(value, set | frozenset):
        return sorted(map(_plain, value), key=msgspec.json.encode)
    return list(map(_plain, value)) if isinstance(value, list | tuple) else {type(value).__name__: str(value)}


def event_content(item: Item) -> dict[str, Any]:
    """Return an event for the file: readable, and with its exact bytes. Personal fields stay encrypted."""
    content: dict[str, Any] = {"type": item.type_name, "schema_version": item.schema_version}
    with suppress(msgspec.DecodeError):
        content["data"] = decode_untyped(item.payload)
    return content | {"msgpack": item.payload}


def time_in_words(microseconds: float) -> str:
    """Return a time since 1970 UTC in ISO 8601, or as a number if no calendar has it."""
    try:
        return (EPOCH + timedelta(microseconds=microseconds)).isoformat()
    except OverflowError, ValueError:
        return str(microseconds)


class _Saved(msgspec.Struct):
    """What identifies a finding in the file, and its outcome."""

    kind: str
    name: str
    outcome: str
    event_id: str | None = None


def _check_not_written_elsewhere(path: Path, lines: Iterable[bytes], findings: Iterable[Finding]) -> None:
    """Only the file knows of a repair that is in another kept journal, and has not reached this one."""
    writable = {(each.kind, each.name, each.content.get("event_id")) for each in findings if "writable" in each.outcome}
    for line in lines:
        with suppress(msgspec.DecodeError):  # a person may have edited the file
            saved = msgspec.json.decode(line, type=_Saved)
            if "written" in saved.outcome and (saved.kind, saved.name, saved.event_id) in writable:
                raise ReplicationError(
                    f"{path} says that changes of {saved.name!r} were written, but the kept journal lacks them, so"
                    " they could count twice; nothing was written. Start the node of the journal that has them, and"
                    " let this one catch up. If that journal is gone for good, save to another file"
                )


@contextmanager
def saved_file(path: Path, fingerprint: str, findings: Iterable[Finding]) -> Iterator[BinaryIO]:
    """Give a file that only its owner can read. It appears at its path, durably, when the block ends without error.

    Args:
        path: where to save.
        fingerprint: names the content of the losing journal. Only a file about the same content is replaced.
        findings: what will be saved.

    Raises:
        ReplicationError: another file is there, or one in which a writable finding counts as written.
    """
    head = as_json({"kind": "calliope repair", "format": 1, "losing": fingerprint}) + b"\n"
    with suppress(FileNotFoundError), path.open("rb") as earlier:
        if earlier.read(len(head)) != head:
            raise ReplicationError(
                f"{path} exists, and was not saved from the losing journal as it is now: choose another name;"
                " nothing was written"
            )
        _check_not_written_elsewhere(path, earlier, findings)
    descriptor, partial = mkstemp(".partial", f"{path.name}.", path.parent)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(head)
            yield file
            file.flush()
            os.fsync(descriptor)
        Path(partial).replace(path)
        sync_folder(path.parent)
    finally:
        Path(partial).unlink(missing_ok=True)
