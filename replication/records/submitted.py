"""`SubmittedForms`: what a transaction has passed to `replace`, so that a corrected form is no repetition."""

from datetime import UTC, datetime, timedelta
from typing import Any
from zlib import crc32

from replication.records import form
from replication.records.shape import Shape

STAMP_AGE_MAX = timedelta(seconds=10)
"""A time with microseconds that is at most this old was read from the clock, and not typed by a user."""


class SubmittedForms:
    """The changed fields of each form.

    Attributes:
        differ_from_records: whether any form has other values than its record had before.
    """

    def __init__(self) -> None:
        self.differ_from_records = False
        self._changes: list[bytes] = []

    def __bool__(self) -> bool:
        return bool(self._changes)

    @property
    def checksum(self) -> int:
        """Describes the changes, whatever their order."""
        return crc32(b"".join(sorted(self._changes)))

    def add(self, key: str, shape: Shape[Any], record: Any, *, was: Any, stored: Any) -> None:
        """Note the arguments of a `replace`, and the record that it has found."""
        new, old, found = map(shape.canonical, (record, was, stored))
        # A time of change differs in each attempt.
        names = sorted(field.key for field in shape.fields if not _is_stamp(getattr(record, field.name)))
        changed = {name: new.get(name) for name in names if new.get(name) != old.get(name)}
        self._changes.append(form.to_json({key: changed}))
        self.differ_from_records |= any(new.get(name) != found.get(name) for name in names)


def _is_stamp(value: object) -> bool:
    if not isinstance(value, datetime) or not value.microsecond:
        return False
    now = datetime.now(UTC)
    clocks = [now] if value.tzinfo else [now.replace(tzinfo=None), now.astimezone().replace(tzinfo=None)]
    return any(abs(each - value) <= STAMP_AGE_MAX for each in clocks)
