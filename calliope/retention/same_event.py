"""`is_same_event`: whether a position still means the event that a reader has seen there."""

import logging
from functools import lru_cache

from calliope.errors import CorruptRecordError
from calliope.retention.checksums import checksums_of, noted_checksum
from calliope.retention.ledger import ledger_of, may_be_removed
from calliope.retention.reader import WholeReader
from calliope.stores.record import Selection
from calliope.stores.restoring import last_restore
from calliope.streams.reading import UNDECODED, stored_source

_UNCHECKED = (
    "%s continues after an event that journal %s has removed and has no checksum of. If this journal went back to a"
    " copy of its files or to a dump after that event was read, rebuild or reload what was read from it"
)

_logger = logging.getLogger(__name__)


async def checksum_at(reader: WholeReader, position: int) -> int | None:
    """Return the checksum of the event at a position, also of a removed one; None if it is unknown or damaged."""
    if position == 0:
        return None
    try:
        records = stored_source(reader, Selection(skip_removed=True), position - 1, position, UNDECODED)
        found = dict(checksums_of(await records.run_collect())).get(position)
        if found is not None or (ledger := await ledger_of(reader.wrapped)) is None:
            return found
    except CorruptRecordError:
        return None
    found = dict(ledger.checksums).get(position)
    return await noted_checksum(reader.wrapped, position) if found is None else found


async def is_same_event(reader: WholeReader, position: int, checksum: int, title: str, restore: str = "") -> bool:
    """Return whether the event at a position has or had a checksum.

    A removed event without a checksum counts, with a warning, unless a known restore may have replaced it.

    Args:
        reader: the journal.
        position: the position.
        checksum: the checksum that the caller has seen there.
        title: names the caller in the warning.
        restore: the name of the journal's last restore at that time, if the caller knows it.
    """
    if (found := await checksum_at(reader, position)) is not None:
        return found == checksum
    try:
        is_removed = await may_be_removed(reader.wrapped, position)
    except CorruptRecordError:
        return False
    if is_removed and (await last_restore(reader.wrapped)).has_kept(position, restore):
        _warn_once(title, reader.journal_id)
        return True
    return False


@lru_cache(1_024)
def _warn_once(title: str, journal_id: str) -> None:
    _logger.warning(_UNCHECKED, title, journal_id)
