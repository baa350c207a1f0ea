"""`Advance`: what became visible after a commit of this process or another one."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from calliope.errors import CorruptRecordError
from calliope.stores.postgres.reading.reader import PostgresReader
from calliope.stores.postgres.reading.statements import FOREIGN_RECORDS_MAX
from calliope.stores.postgres.replica.log import StoredLog
from calliope.stores.record import StoredRecord
from calliope.stores.versioned import LogEntry


@dataclass(slots=True)
class Advance:
    """What became visible.

    Attributes:
        records: new consecutive records, in order. Readers may already know the first ones.
        jumped_to: if set, the position before `records`; the records up to it were not read.
        losses: how often the server had lost commits before the records were read; see `history.py`.
        log: the state of the log, if it was read; `entries` and `log_jumped_to` are the same for log entries.
    """

    records: list[StoredRecord]
    jumped_to: int | None = None
    log: StoredLog | None = None
    entries: list[tuple[int, LogEntry]] = field(default_factory=list)
    log_jumped_to: int | None = None
    losses: int = 0

    def followed_by(self, later: Advance) -> Advance:
        """Return the combination of this commit and a later one of the same writer."""
        records = self if later.jumped_to is None and later.losses == self.losses else Advance([])
        entries = self if later.log_jumped_to is None else Advance([])
        return Advance(
            records.records + later.records,
            later.jumped_to if records.jumped_to is None else records.jumped_to,
            later.log or self.log,
            entries.entries + later.entries,
            later.log_jumped_to if entries.log_jumped_to is None else entries.log_jumped_to,
            later.losses,
        )


def advanced(reader: PostgresReader, known: int, head: int, read: Sequence[StoredRecord] = ()) -> Advance:
    """Return the records of other processes after a position, up to the head; only the head if there are too many.

    `read` are the first of these records, if the caller has them already.
    """
    if head - known > FOREIGN_RECORDS_MAX:
        return Advance([], jumped_to=head)
    records = list(read)
    try:
        while known + len(records) < head:
            records += reader.log(known + len(records), head - known - len(records))
    except CorruptRecordError:
        return Advance([], jumped_to=head)  # readers of pages report damage and removed events
    return Advance(records)
