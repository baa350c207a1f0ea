"""`OwnStreams`: decides whether a row may go into one of Calliope's own streams.

These streams make the library act: they start jobs, deliver commands and destroy keys. So they accept only rows of an
exact export, and only while the journal contains nothing but that export. That is a restore, also if it is continued
after an interruption or with a newer export.
"""

from collections.abc import Callable, Iterable, Iterator

from calliope.event_log.columns import LogRow
from calliope.event_log.problems import EventLogError
from calliope.event_log.restoring import RecordedRow
from calliope.limits import RESERVED
from calliope.stores.protocol import EventStore

OPTION = "skip_reserved"

PAGE_STREAMS = 1_000


def check_restorable(row: LogRow) -> None:
    """Raise an `EventLogError` if a row names a reserved stream and is not from an exact export."""
    if row.stream_id.startswith(RESERVED) and not (isinstance(row, RecordedRow) and row.event.attributes.event_id):
        raise _refusal(row, "only an export as JSON lines or msgpack restores it")


def without_reserved(rows: Iterable[LogRow], tell: Callable[[str], None] = lambda finding: None) -> Iterator[LogRow]:
    """Yield the rows that do not name a reserved stream, and `tell` about the others."""
    for row in rows:
        if row.stream_id.startswith(RESERVED):
            tell(f"line {row.line} is skipped: the stream {row.stream_id!r:.100} is reserved")
        else:
            yield row


class OwnStreams:
    """Guards the reserved streams of a journal during one import."""

    def __init__(self, store: EventStore) -> None:
        self._store = store
        self._is_restore = False

    async def refusal(self, row: LogRow, matched: int) -> EventLogError | None:
        """Return the error for a new row of a reserved stream, or None if it may be stored.

        Args:
            row: the row.
            matched: how many events of the journal are known to be rows of the log.
        """
        self._is_restore = self._is_restore or not await self._has_more_than(matched)
        if self._is_restore:
            return None
        return _refusal(row, "it is only restored into a journal that has no other events than this export")

    async def _has_more_than(self, count: int) -> bool:
        after = ""
        while count >= 0 and (streams := await self._store.streams(prefix="", after=after, limit=PAGE_STREAMS)):
            count -= sum(stream.sequence_number for stream in streams)
            after = streams[-1].stream_id
        return count < 0


def _refusal(row: LogRow, reason: str) -> EventLogError:
    return EventLogError(
        row.line, f"names the stream {row.stream_id!r:.100}, which is reserved for Calliope; {reason}", OPTION
    )
