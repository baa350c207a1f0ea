"""The *lineage* of a view: which journal its offset belongs to. It is saved together with the offset.

An offset alone does not identify its journal. After the journal was deleted, restored from a backup or replaced by
another one, the same position belongs to another event or to none, and the view would silently miss events. So the
lineage names the journal and the event at the offset.
"""

from contextlib import suppress

from calliope.errors import CorruptRecordError
from calliope.events.codec import UntypedEvent
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal
from calliope.retention.ledger import may_be_removed

STALE = "stale"
"""The lineage of a view that must be rebuilt. No journal has such an id."""

DISORDERED = " disordered"
"""The end of the lineage if the view has handled concurrent events of a replicated stream in the order of arrival."""

_FORGOTTEN = " forgotten="
"""What comes before the number of times that people had been forgotten when the view was begun."""


def with_marks(lineage: str, forgotten: int, *, is_disordered: bool) -> str:
    """Return a lineage that says how often people had been forgotten, and whether the view is disordered."""
    return f"{lineage}{f'{_FORGOTTEN}{forgotten}' if forgotten else ''}{DISORDERED if is_disordered else ''}"


def forgotten_in(lineage: str) -> int:
    """Return how often people had been forgotten when the view was begun."""
    return int(lineage.removesuffix(DISORDERED).partition(_FORGOTTEN)[2] or 0)


def lineage_of(record: RecordedEvent[object]) -> str:
    """Return the lineage of a view whose offset is the position of a record."""
    return f"{record.journal_id} {record.position} {record.checksum}"


async def lineage_at(journal: Journal, position: int) -> str:
    """Return the lineage of a view whose offset is `position`. Without an event there, it names only the journal."""
    found = await _record_at(journal, position)
    return journal.id if found is None else lineage_of(found)


async def belongs(journal: Journal, offset: int, lineage: str | None) -> bool:
    """Return whether a view belongs to this journal and includes nothing that the journal does not contain.

    Args:
        journal: the journal.
        offset: the position up to which the view includes its journal.
        lineage: the saved lineage; None if an earlier version saved none, so that only the offset can be checked.
    """
    if lineage == STALE or offset > await journal.head():
        return False
    if lineage is None or offset == 0:
        return True
    lineage = lineage.removesuffix(DISORDERED).partition(_FORGOTTEN)[0]
    journal_id, _, event = lineage.partition(" ")
    if journal_id != journal.id or not event:
        return journal_id == journal.id
    position = int(event.split()[0])
    if (found := await _record_at(journal, position)) is not None:
        return lineage == lineage_of(found)
    with suppress(CorruptRecordError):
        return await may_be_removed(journal.store, position)
    return False


async def _record_at(journal: Journal, position: int) -> RecordedEvent[UntypedEvent] | None:
    """Return the record at a position; None if there is none or it is damaged."""
    if position == 0:
        return None
    with suppress(CorruptRecordError):
        return await journal.records(
            position - 1, until=position, event_type=UntypedEvent, skip_removed=True
        ).run_first(None)
    return None
