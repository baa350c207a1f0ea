"""`DeletedEvents`: keeps the reader of a replicated stream from taking what a deletion has left for everything.

The store refuses a read that begins before removed rows. That is not enough, because replicas have different rows: a
deleted event can be a blank behind a concurrent one, or may never have arrived. So a reader is refused at the first
event whose writer had observed a deleted event that the reader has not got. That is the same on all replicas.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol, runtime_checkable

from calliope.errors import EventsRemovedError
from calliope.limits import POSITION_MAX
from calliope.stores.protocol import has_deletions
from calliope.stores.record import JudgedAttributes, StoredRecord
from calliope.stores.store import Store

_PAGE_RECORDS = 1_024


@runtime_checkable
class MissedEvents(Protocol):
    """Knows of replicated events that were deleted before they had reached a journal."""

    async def missed_at(self, stream_id: str, head: int) -> int:
        """Return the last position at which a stream may have missed such events, or 0."""
        ...


class DeletedEvents:
    """Checks what one reader gets of one stream.

    A writer loses its first events first. So a reader from the start lacks nothing if the stream has event 1 of each
    writer that a version names.

    Args:
        store: the store to read.
        stream_id: the stream.
        after: the reader starts after this sequence number.
    """

    def __init__(self, store: Store, stream_id: str, after: int) -> None:
        self._store, self._stream_id = store, stream_id
        self._begun = None if after else set[str]()  # the writers whose first events are here; None: not known
        self._passed: dict[str, int] = {}  # the lowest counter of each writer among the blanks
        self._checked_through = 0 if after else POSITION_MAX  # until a reader from the start has caught up

    async def may_pass_start(self) -> bool:
        """Return whether the reader may begin after the stream's removed rows. `check` then decides."""
        return self._begun == set() and await has_deletions(self._store)

    def note_unchecked(self) -> None:
        """Note events from before the journal's first deletion. Their writers are not listed, to cost nothing."""
        self._begun = None

    def note_end(self, head: int) -> None:
        """Note that the reader has caught up."""
        self._checked_through = head

    async def check(self, records: Sequence[StoredRecord]) -> None:
        """Check the next records, with their blanks.

        Raises:
            EventsRemovedError: the writer of one of them had observed a deleted event.
        """
        begun, passed = self._begun, self._passed
        for record in records:
            writer, version = record.writer, record.version
            if record.is_blank:
                passed.setdefault(writer, version[writer])
                continue
            is_whole = not passed or all(version.get(name, 0) < counter for name, counter in passed.items())
            if is_whole and begun is not None:
                if version[writer] == 1:
                    begun.add(writer)
                is_whole = begun.issuperset(version) or (writer in begun and await self._find_beginnings(record, begun))
            if not is_whole:
                raise deleted_beginning(self._stream_id, record.sequence_number - 1)

    def accepts(self, records: Sequence[StoredRecord]) -> bool:
        """Return whether records from the tail are right for certain. Otherwise read them, and call `check`."""
        begun, passed = self._begun, self._passed
        for record in records if begun is not None or passed else ():
            version = record.version
            if any(version.get(name, 0) >= counter for name, counter in passed.items()):
                return False
            if begun is not None:
                if version[record.writer] == 1 or type(record.attributes) is not JudgedAttributes:
                    begun.add(record.writer)
                if type(record.attributes) is JudgedAttributes and not begun.issuperset(version):
                    return False
        return True

    async def check_missed(self, after: int, last_position: int, head: int) -> None:
        """Refuse a reader whose last event is from before a position at which its stream may have missed events.

        Args:
            after: the sequence number of that event.
            last_position: its position; 0 if the reader does not know it.
            head: the journal's highest position at the reader's last page.
        """
        position = await self._store.missed_at(self._stream_id, head) if isinstance(self._store, MissedEvents) else 0
        if position > max(last_position, self._checked_through):
            with suppress(EventsRemovedError):
                last = await self._store.read_stream(self._stream_id, after=after - 1, limit=1, kind="replicated")
                if last.run and last.run.last_position >= position:
                    return
            raise EventsRemovedError(self._stream_id, after, position)

    async def _find_beginnings(self, record: StoredRecord, begun: set[str]) -> bool:
        """Search the later rows: `observe` accepts events that have not arrived, so a version can name later ones."""
        after = record.sequence_number
        while not begun.issuperset(record.version):
            page = await self._store.read_stream(self._stream_id, after=after, limit=_PAGE_RECORDS, kind="replicated")
            if not (later := page.records):
                return False
            begun.update(each.writer for each in later if each.version[each.writer] == 1 and not each.is_blank)
            after = later[-1].sequence_number
        return True


def deleted_beginning(stream_id: str, through: int) -> EventsRemovedError:
    """Return the error for a replicated stream whose events build on deleted ones."""
    error = EventsRemovedError(stream_id, through)
    message = (
        f"the first events of the replicated stream {stream_id!r} were deleted, and later ones are left, perhaps from a"
        " replica that had not heard of the deletion. Read these with skip_removed=True, or delete the stream again"
    )
    error.args = (message,)
    return error
