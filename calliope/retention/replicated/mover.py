"""`LogMover`: finds the replicated events that all members hold, and moves their log entries to the archive.

One entry can contain events of many streams. So the log moves from its beginning up to the newest archived event,
whatever streams the entries belong to. Queries read rows, so they do not notice this.

No event depends on the members' reports being right: a member that lacks an entry after all gets it from the archive.
"""

from collections.abc import Callable

import anyio

from calliope.errors import ArchiveError
from calliope.limits import POSITION_MAX
from calliope.retention.replicated.segments import Placed, Segment
from calliope.retention.replicated.whole_log import WholeLog, placed_in
from calliope.retention.stream_ends import PAGE_RECORDS
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.replica.archiving import ArchivedLog, archived_log
from calliope.stores.store import Store
from calliope.stores.versioned import LogEntry, Versioned
from crdts import VersionVector
from crdts.causality.version_vector import NOTHING_SEEN

SEGMENT_BYTES = 128 * 1024
"""The approximate size of the entries that one step moves. A peer gets about as much in one message."""


class LogMover:
    """Moves entries for the node that holds a journal.

    Args:
        store: the journal.
        log: its log, with the archive.
        held_by_all: returns the entries that every member is known to hold.

    Attributes:
        store: as given.
        log: as given.
    """

    def __init__(self, store: Store, log: WholeLog, held_by_all: Callable[[], VersionVector]) -> None:
        self.store = store
        self.log = log
        self._held_by_all = held_by_all
        self._lock = anyio.Lock()

    async def held_position(self) -> int:
        """Return a position of the journal up to which all members hold all replicated events."""
        head, held, after = self.store.tail.position, self._held_by_all(), 0
        while True:
            page = await self.log.read_log(have=held, after=after, bytes_max=SEGMENT_BYTES)
            for entry in page.entries:
                if entry.kind == "events":  # rows have the order of the log, so all earlier rows are held
                    return min(head, *[await self._position_before(change) for change in self._first_changes(entry)])
            if page.complete:
                return head
            after = page.through

    async def move_through(self, record: StoredRecord, timestamp: int) -> None:
        """Move the entries up to an event. After an error, a cancellation or a kill, the next call continues.

        Raises:
            ArchiveError: the archive has other entries than the journal; they were not removed.
        """
        async with self._lock:
            archived, segments = archived_log(await self.store.remembered()), self.log.segments()
            while archived.position < record.position:
                segment = await segments.following(archived.through)
                if segment is None:
                    segment, is_last = await self._next_segment(archived, record)
                    if segment.through > segment.after:
                        await segments.add(segment, timestamp)
                else:  # an interrupted call stored it, or the journal is a restored backup
                    await self._check_same(segment, archived.through)
                    is_last = any(_reaches(entry, record) for _, entry in segment.entries)
                after, position = archived.through, record.position if is_last else archived.position
                archived = ArchivedLog(self.log.archive_id, segment.through, segment.numbers, position)
                await self.store.remove_event_entries(after, archived)

    async def _next_segment(self, archived: ArchivedLog, record: StoredRecord) -> tuple[Segment, bool]:
        """Return the next entries up to an event, and whether these are the last ones."""
        page = await self.store.read_log(have=NOTHING_SEEN, after=archived.through, bytes_max=SEGMENT_BYTES)
        held, through, is_last = self._held_by_all(), page.through, page.complete
        entries = _events_among(placed_in(page), archived.through, through)
        for position, entry in entries:
            is_held = entry.number <= held[entry.log_id]
            if not is_held or _reaches(entry, record):
                # An entry with later events stays: the call for one of those must find it, to know where to stop.
                moves = is_held and _last_counter(entry.changes[-1], record) == _counter_of(record)
                through, is_last = position if moves else position - 1, True
                break
        entries = _events_among(entries, archived.through, through)
        numbers = archived.numbers | {entry.log_id: entry.number for _, entry in entries}
        return Segment(archived.through, through, numbers, entries), is_last

    async def _check_same(self, segment: Segment, after: int) -> None:
        while after < segment.through:
            page = await self.store.read_log(have=NOTHING_SEEN, after=after, bytes_max=SEGMENT_BYTES)
            through = min(page.through, segment.through)
            ours, theirs = (_events_among(each, after, through) for each in (placed_in(page), segment.entries))
            if page.head < segment.through or ours != theirs:
                raise ArchiveError(
                    f"after log position {after} the archive has other entries than the journal, which may be a"
                    " restored backup; they were not removed: keep this archive, and restore the one of the same backup"
                )
            after = through

    def _first_changes(self, entry: LogEntry) -> list[Versioned]:
        """Return the changes of an entry that may have its first row. NATS writes each stream separately."""
        if self.store.places_in_order:
            return [entry.changes[0]]
        return list({change.stream_id: change for change in reversed(entry.changes)}.values())

    async def _position_before(self, change: Versioned) -> int:
        """Return the position before the first event of a change; 0 if that event is archived."""
        selection, searched = Selection(stream_id=change.stream_id, kind="replicated"), POSITION_MAX - 1
        while searched:
            page = await self.store.read_backwards(selection, before=searched + 1, limit=PAGE_RECORDS)
            for record in page.records:
                if (record.writer, _counter_of(record)) == (change.writer, change.counter):
                    return record.position - 1
            searched = page.searched
        return 0


def _events_among(entries: list[Placed], after: int, through: int) -> list[Placed]:
    return [(position, entry) for position, entry in entries if entry.kind == "events" and after < position <= through]


def _reaches(entry: LogEntry, record: StoredRecord) -> bool:
    """Return whether an entry contains an event, or a later event of its writer in its stream."""
    return any(_last_counter(change, record) >= _counter_of(record) for change in entry.changes)


def _last_counter(change: Versioned, record: StoredRecord) -> int:
    """Return the counter of a change's last event; 0 unless the change has the stream and the writer of a record."""
    is_same = (change.stream_id, change.writer) == (record.stream_id, record.writer)
    return change.counter + len(change.items) - 1 if is_same else 0


def _counter_of(record: StoredRecord) -> int:
    return record.version[record.writer]
