"""`is_same_event`: whether a position still means the event that a reader has seen there."""

import logging
from functools import lru_cache

from calliope.errors import CorruptRecordError
from calliope.events.bookmark import Bookmark
from calliope.events.recorded_event import RecordedEvent
from calliope.retention.ledger import ledger_of, may_be_removed
from calliope.retention.reader import WholeReader
from calliope.retention.stamps import noted_stamp
from calliope.stores.protocol import EventStore
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.restoring import RESTORED_ID, last_restore
from calliope.streams.reading import UNDECODED, stored_source

_UNCHECKED = (
    "%s continues after an event that journal %s cannot compare, because it is removed or damaged. If this journal went"
    " back to a copy of its files or to a dump after that event was read, rebuild or reload what was read from it"
)
_REPEATED = (
    "%s continues after an event that journal %s may have received again after a restore, and after other events than"
    " before. If that event was read before the restore, rebuild or reload what was read from this journal"
)

_logger = logging.getLogger(__name__)


async def bookmark_at(reader: WholeReader, position: int) -> Bookmark:
    """Return the bookmark of the event at a position, also of a removed one; a bare one if it is unknown or damaged."""
    return (await _event_at(reader, position))[0]


async def _event_at(reader: WholeReader, position: int) -> tuple[Bookmark, StoredRecord | None]:
    if position == 0:
        return Bookmark(0), None
    try:
        records = stored_source(reader, Selection(skip_removed=True), position - 1, position, UNDECODED)
        if found := await records.run_collect():
            return Bookmark.of(position, RecordedEvent(found[0], None, "")), found[0]
        if (ledger := await ledger_of(reader.wrapped)) is None:
            return Bookmark(position), None
    except CorruptRecordError:
        return Bookmark(position), None
    stamp = dict(ledger.stamps).get(position)
    return Bookmark(position, stamp=await noted_stamp(reader.wrapped, position) if stamp is None else stamp), None


async def is_same_event(reader: WholeReader, seen: Bookmark, title: str, restore: str | None = None) -> bool:
    """Return whether the event at a position is or was the one that a bookmark names.

    A removed event that cannot be compared counts, with a warning, unless a known restore may have replaced it.
    An equal event does not count if a restore has lost it since it was read; see `may_follow`.

    Args:
        reader: the journal.
        seen: a position, and what the caller has seen there.
        title: names the caller in the warning.
        restore: the name of the journal's last restore at that time, if the caller knows it.
    """
    position = seen.number
    found, record = await _event_at(reader, position)
    if (agrees := seen.agrees_with(found)) is not None:
        return agrees and await may_follow(reader.wrapped, position, record, title, restore)
    try:
        is_removed = await may_be_removed(reader.wrapped, position)
    except CorruptRecordError:
        return False
    if is_removed and (await last_restore(reader.wrapped)).has_kept(position, restore or ""):
        warn_of_uncompared(title, reader.journal_id)
        return True
    return False


async def may_follow(
    store: EventStore, position: int, record: StoredRecord | None, title: str, restore: str | None = None
) -> bool:
    """Return whether a reader may continue after an event that equals its last one. If in doubt, warn and allow it.

    An event that keeps its time, as a replicated one does, can return to its position after a restore. The events
    before it may then be others. `record` is None if it was removed; the other arguments are those of `is_same_event`.
    """
    is_replicated = record is not None and bool(record.writer)
    if restore is None and not is_replicated:  # saves a read for each condition; an import warns by itself
        return True
    last = await last_restore(store)
    if last.has_kept(position, restore or ""):
        return True
    note = await store.load_snapshot(RESTORED_ID, through=0)
    is_older = note is not None and record is not None and record.timestamp <= note.timestamp
    if restore is not None and note is not None and position > last.position:
        # A newer event of this journal was read by a worker that ran on while its database moved.
        return not (record is None or is_older or is_replicated)
    if is_replicated and (is_older or note is None):
        _warn_of_repeated(title, store.journal_id)
    return True


@lru_cache(1_024)
def _warn_of_repeated(title: str, journal_id: str) -> None:
    _logger.warning(_REPEATED, title, journal_id)


@lru_cache(1_024)
def warn_of_uncompared(title: str, journal_id: str) -> None:
    """Log once that a reader continues after an event that cannot be compared."""
    _logger.warning(_UNCHECKED, title, journal_id)
