"""Which files a record or a log entry names. Ids are found in stored bytes, so a hub needs no classes.

Each id counts as a reference unless it is certain to be none: a missed reference would delete a file that is in use.
"""

from collections import Counter
from contextlib import suppress
from typing import Any

import msgspec

from calliope.errors import JournalError
from calliope.stores.versioned import LogEntry
from crdts import CrdtError
from crdts.causality.operation import action_of
from replication.engine.files.file import find_ids, ids_in

# An `ORMap` ends with its parts: name -> type -> (dots, state). The state of an `LWWMap` is key -> dot -> write.
_decode_record = msgspec.msgpack.Decoder(
    tuple[Any, str, Any, Any, dict[str, dict[str, tuple[Any, msgspec.Raw]]]]
).decode
_decode_map = msgspec.msgpack.Decoder(dict[str, dict[Any, list[msgspec.Raw]]]).decode


def references_in(state: bytes) -> tuple[str, ...]:
    """Return the files that the stored state of a record refers to.

    An id in the key of a removed dict entry is no reference: a map keeps such a key only as a tombstone.
    """
    if not (found := find_ids(state)):
        return ()
    used = Counter(found) - Counter(each for key in _removed_keys(state) for each in find_ids(key.encode()))
    return tuple(map(bytes.decode, used))


def named_by(entry: LogEntry) -> tuple[str, ...]:
    """Return the ids in a log entry, except in the tombstones that it garbage-collects."""
    ids = ids_in(entry.body)
    if ids and entry.kind == "operations":
        with suppress(msgspec.MsgspecError, ValueError, RecursionError, CrdtError, JournalError):
            payloads = [item.payload for change in entry.changes for item in change.items]
            return ids_in(b" ".join(each for each in payloads if action_of(each) != "tidy"))
    return ids


def _removed_keys(state: bytes) -> list[str]:
    """Return the keys in a record's dicts whose writes are all removals; none if the state has another form."""
    try:
        parts = _decode_record(state)[-1]
        # The part without a name has the plain fields, so its keys are the names of fields.
        maps = [_decode_map(types["LWWMap"][1]) for name, types in parts.items() if name and "LWWMap" in types]
    except msgspec.DecodeError, ValueError, RecursionError:
        return []
    # An assignment has a timestamp and a value, a removal only the timestamp.
    return [key for each in maps for key, writes in each.items() if all(len(write) == 1 for write in writes.values())]
