"""`Advance`: what became visible after a commit, and how the commits of other processes are read into one."""

from dataclasses import dataclass, field

import apsw

from calliope.errors import CorruptRecordError
from calliope.stores.log_tail import last_log_position
from calliope.stores.record import StoredRecord
from calliope.stores.replica.log_state import LogState
from calliope.stores.sqlite.log_reader import entries_after, log_state
from calliope.stores.sqlite.reader import SqliteReader
from calliope.stores.versioned import LogEntry

FOREIGN_RECORDS_MAX = 1_024
"""How many records of other processes are read into the tail at once; beyond that, readers read pages."""

FOREIGN_LOG_BYTES_MAX = 1024 * 1024
"""The same limit for log entries of other processes, in bytes."""


@dataclass(slots=True)
class Advance:
    """What became visible: records that directly follow the visible ones, or the new end if there are too many.

    Attributes:
        records: the new records, in order.
        jumped_to: if set, the position before `records`; the records up to it were not read.
        log: the new state of the log, if it changed; `entries` and `log_jumped_to` are the same for log entries.
    """

    records: list[StoredRecord]
    jumped_to: int | None = None
    log: LogState | None = None
    entries: list[tuple[int, LogEntry]] = field(default_factory=list)
    log_jumped_to: int | None = None

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing new."""
        return not self.records and self.jumped_to is None and self.log is None


def events_between(reader: SqliteReader, known: int, head: int) -> Advance:
    """Return the records that other processes have written after a known position, up to the journal's end."""
    jumped_to = head - FOREIGN_RECORDS_MAX if head - known > FOREIGN_RECORDS_MAX else None
    try:
        records = reader.log(known if jumped_to is None else jumped_to, FOREIGN_RECORDS_MAX)
    except CorruptRecordError:
        records = []
    if not records or records[-1].position < head:  # too large, removed or damaged: readers find out
        records, jumped_to = [], head
    return Advance(records, jumped_to)


def add_log(advance: Advance, connection: apsw.Connection, known: LogState) -> None:
    """Add what other processes have changed in the log since a known state."""
    log = log_state(connection)
    if log == known:
        return
    advance.log = log
    if log.position > known.position:
        entries = entries_after(connection, known.position, FOREIGN_LOG_BYTES_MAX)
        advance.entries = entries or []
        if not entries or last_log_position(entries) < log.position:
            advance.entries, advance.log_jumped_to = [], log.position
