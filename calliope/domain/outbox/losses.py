"""Finds out what became of rows that a relay has tried before, if events were archived or deleted since.

A stream recognises a repeated event id only while it has the event. So such a row's event is looked for. If it is not
found, and its own stream has lost events from after the attempt, the row is in doubt: storing it could bring a deleted
event back, and dropping it could lose one.
"""

from collections.abc import Sequence

from calliope.domain.outbox.rows import Row
from calliope.journal import Journal
from calliope.retention.deleted import deleted_among
from calliope.retention.ledger import LEDGER_ID, ledger_of
from calliope.retention.stream_ends import last_record, last_removed
from calliope.runtime.submitting import results_of
from calliope.stores.record import Selection

_PAGE_RECORDS = 256


async def found_and_doubtful(journal: Journal, rows: Sequence[Row]) -> tuple[set[int], set[int]]:
    """Return the ids of the rows that were found, and of those in doubt. All other rows can safely be appended."""
    tried = [(row, row.tried_after) for row in rows if row.tried_after is not None]
    removal = await last_record(journal.store, LEDGER_ID) if tried else None
    tried = [(row, after) for row, after in tried if removal is not None and removal.position > after]
    # First look for the events: a removal that the ledger has announced can take them at any moment.
    answers = await results_of([_is_found(journal, row, after) for row, after in tried])
    found = {row.id for (row, _), is_found in zip(tried, answers, strict=True) if is_found}
    doubtful = set[int]()
    for position in {after for _, after in tried}:
        missing = [row for row, after in tried if after == position and row.id not in found]
        lost = await _with_losses(journal, {row.stream_id for row in missing}, position)
        doubtful |= {row.id for row in missing if row.stream_id in lost}
    return found, doubtful


async def _is_found(journal: Journal, row: Row, after: int) -> bool:
    """Return whether the journal or its archive has the event of a row, after a position."""
    # Only with a prefix does the reader look for a stream that was archived as a whole.
    selection = Selection(row.stream_id, prefix=row.stream_id, kind="plain", skip_removed=True)
    while True:
        page = await journal.reader.read_all(selection, after=after, limit=_PAGE_RECORDS)
        if any(record.attributes.event_id == row.event_id for record in page.records):
            return True
        if page.complete:
            return False
        after = page.through


async def _with_losses(journal: Journal, stream_ids: set[str], after: int) -> set[str]:
    """Return those streams that may have lost events with positions after this one."""
    young = {each for each in stream_ids if not await _has_event_through(journal, each, after)}
    cut = set[str]()
    for stream_id in young:
        removed = await last_removed(journal.store, stream_id)
        if removed is not None and (removed.position is None or removed.position > after):
            cut.add(stream_id)
    # The notes come last, because a stream that is deleted meanwhile no longer reports that it was cut.
    ledger = await ledger_of(journal.store) if young else None
    return young if ledger is None else cut | await deleted_among(journal.store, ledger, young, after)


async def _has_event_through(journal: Journal, stream_id: str, position: int) -> bool:
    """Return whether a stream has an event up to a position. Then it has all later ones: it loses the first first."""
    selection, through = Selection(stream_id, kind="plain", skip_removed=True), 0
    while True:
        page = await journal.store.read_all(selection, after=through, limit=1)
        if page.records or page.complete:
            return bool(page.records) and page.records[0].position <= position
        through = page.through
