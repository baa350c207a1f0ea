"""`is_same_event`: whether a position still means the event that a reader has seen there."""

import logging
from functools import lru_cache

from calliope.errors import CorruptRecordError
from calliope.events.bookmark import Bookmark
from calliope.events.recorded_event import RecordedEvent
from calliope.retention.ledger import ledger_of, may_be_removed
from calliope.retention.reader import WholeReader
from calliope.retention.stamps import noted_stamp
from calliope.stores.record import Selection
from calliope.stores.restoring import last_restore
from calliope.streams.reading import UNDECODED, stored_source

_UNCHECKED = (
    "%s continues after an event that journal %s cannot compare, because it is removed or damaged. If this journal went"
    " back to a copy of its files or to a dump after that event was read, rebuild or reload what was read from it"
)

_logger = logging.getLogger(__name__)


async def bookmark_at(reader: WholeReader, position: int) -> Bookmark:
    """Return the bookmark of the event at a position, also of a removed one; a bare one if it is unknown or damaged."""
    if position == 0:
        return Bookmark(0)
    try:
        records = stored_source(reader, Selection(skip_removed=True), position - 1, position, UNDECODED)
        if found := await records.run_collect():
            return Bookmark.of(position, RecordedEvent(found[0], None, ""))
        if (ledger := await ledger_of(reader.wrapped)) is None:
            return Bookmark(position)
    except CorruptRecordError:
        return Bookmark(position)
    stamp = dict(ledger.stamps).get(position)
    return Bookmark(position, stamp=await noted_stamp(reader.wrapped, position) if stamp is None else stamp)


async def is_same_event(reader: WholeReader, seen: Bookmark, title: str, restore: str = "") -> bool:
    """Return whether the event at a position is or was the one that a bookmark names.

    A removed event that cannot be compared counts, with a warning, unless a known restore may have replaced it.

    Args:
        reader: the journal.
        seen: a position, and what the caller has seen there.
        title: names the caller in the warning.
        restore: the name of the journal's last restore at that time, if the caller knows it.
    """
    position = seen.number
    if (agrees := seen.agrees_with(await bookmark_at(reader, position))) is not None:
        return agrees
    try:
        is_removed = await may_be_removed(reader.wrapped, position)
    except CorruptRecordError:
        return False
    if is_removed and (await last_restore(reader.wrapped)).has_kept(position, restore):
        warn_of_uncompared(title, reader.journal_id)
        return True
    return False


@lru_cache(1_024)
def warn_of_uncompared(title: str, journal_id: str) -> None:
    """Log once that a reader continues after an event that cannot be compared."""
    _logger.warning(_UNCHECKED, title, journal_id)
