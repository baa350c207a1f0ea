"""`look_back`: finds the last events of many timers or jobs with one query.

A checkpoint has only the ids of what is pending. Looking up one id costs about as much as reading a hundred events in
a row, and pending work is usually recent. So a start reads the journal backwards, and looks up only what remains.
"""

from collections.abc import Callable, Collection, Sized
from contextlib import suppress
from typing import Any, TypeForm

from calliope.errors import CorruptRecordError, UnreadableEventError
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal

RECORDS_PER_LOOKUP = 100
"""How many events may be read in place of looking up one id."""

_FEW = 8
"""Up to this many ids are simply looked up."""


async def look_back[E](
    journal: Journal,
    until: int,
    types: Collection[type],
    event_type: TypeForm[E],
    missing: Sized,
    take: Callable[[RecordedEvent[E]], bool],
) -> None:
    """Pass records to a function, the newest first, for as long as that is cheaper than looking up the missing ids.

    Args:
        journal: the journal.
        until: the position of the newest record to read.
        types: the types of the events to read.
        event_type: their union.
        missing: the ids that are not found yet. `take` removes them.
        take: gets a record, and returns whether it needed it.
    """
    left, unneeded = RECORDS_PER_LOOKUP * len(missing), 0
    can_search = journal.store.can_search  # other stores read the events of all types
    if len(missing) <= _FEW or (until > left and not can_search):
        return

    def goes_on(record: RecordedEvent[Any]) -> bool:
        nonlocal left, unneeded
        left, unneeded = left - 1, 0 if take(record) else unneeded + 1
        return left > 0 and unneeded < RECORDS_PER_LOOKUP * len(missing)

    # An unreadable event may belong to work that ended long ago. If it is needed, its lookup raises the error.
    with suppress(CorruptRecordError, UnreadableEventError):
        await journal.newest_records(until=until, types=types, event_type=event_type).take_while(goes_on).run_drain()
