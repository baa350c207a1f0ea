"""`related_records`: what caused an event, and what it caused. `neighbours_of`: the events before and after it.

Events name their cause in their metadata; see `calliope.context`. No index leads from a cause to its effects, so they
are searched near the event.
"""

import logging
from collections.abc import Callable
from typing import NamedTuple

from calliope.errors import CorruptRecordError
from calliope.events.codec import UntypedEvent
from calliope.events.recorded_event import RecordedEvent
from calliope.inspection.newest import newest_of_stream
from calliope.journal import Journal
from calliope.limits import RESERVED
from calliope.stores.record import position_of_minted_id
from calliope.streams.reading import end_before

NEAR_EVENTS = 10_000
"""How many events after an event are searched for its effects, and before it for a cause with an id of its own."""

EFFECTS_MAX = 100

_DAMAGED_MAX = 100
"""A search ends after it has passed so many damaged positions."""

_SKIPPED = "the search for related events skipped a damaged record: %s"

_logger = logging.getLogger(__name__)


class Related(NamedTuple):
    """The neighbours of an event in the chain of causes.

    Attributes:
        cause: the event that caused it, or None.
        effects: the events that it caused, at most `EFFECTS_MAX`.
    """

    cause: RecordedEvent[UntypedEvent] | None
    effects: list[RecordedEvent[UntypedEvent]]


class Neighbours(NamedTuple):
    """The positions of the events next to an event, in the journal and in its stream; None: there is none."""

    previous: int | None
    next: int | None
    previous_in_stream: int | None
    next_in_stream: int | None


async def record_at(journal: Journal, position: int) -> RecordedEvent[UntypedEvent] | None:
    """Return the event at a position as plain data, or None."""
    if position < 1 or await end_before(journal.reader, position) is not None:
        return None
    found = await journal.records(
        position - 1, until=position, event_type=UntypedEvent, skip_removed=True
    ).run_collect()
    return found[0] if found else None


async def related_records(journal: Journal, record: RecordedEvent[UntypedEvent]) -> Related:
    """Return the cause and the effects of an event. Damaged records are logged and left out."""
    effects = await _near(
        journal, record.position, 1, lambda later: later.metadata.get("causation_id") == record.id, EFFECTS_MAX
    )
    return Related(await _cause_of(journal, record), effects)


async def neighbours_of(
    journal: Journal, record: RecordedEvent[UntypedEvent], prefix: str = "", *, hides_own: bool = False
) -> Neighbours:
    """Return the neighbours of an event among the streams with a prefix. Damaged records are logged and left out.

    With `hides_own`, the neighbours of an application's event are events of the application too.
    """

    def is_shown(other: RecordedEvent[UntypedEvent]) -> bool:
        return not hides_own or record.stream_id.startswith(RESERVED) or not other.stream_id.startswith(RESERVED)

    before, after = [await _near(journal, record.position, step, is_shown, 1, prefix) for step in (-1, 1)]
    number = record.sequence_number
    try:
        near = await newest_of_stream(journal, record.stream_id, limit=3, before=number + 2)
    except CorruptRecordError as error:
        _logger.warning(_SKIPPED, error)
        near = []
    positions = {each.sequence_number: each.position for each in near}
    if positions.get(number) != record.position:  # a stream of the other kind has the same id
        positions = {}
    return Neighbours(
        before[0].position if before else None,
        after[0].position if after else None,
        positions.get(number - 1),
        positions.get(number + 1),
    )


async def _cause_of(journal: Journal, record: RecordedEvent[UntypedEvent]) -> RecordedEvent[UntypedEvent] | None:
    cause_id = record.metadata.get("causation_id")
    if not isinstance(cause_id, str):
        return None
    position = position_of_minted_id(cause_id, journal.id)
    if position is not None:
        try:
            return await record_at(journal, position)
        except CorruptRecordError as error:
            _logger.warning(_SKIPPED, error)
            return None
    found = await _near(journal, record.position, -1, lambda earlier: earlier.id == cause_id, 1)
    return found[0] if found else None


async def _near(
    journal: Journal,
    position: int,
    step: int,
    is_wanted: Callable[[RecordedEvent[UntypedEvent]], bool],
    limit: int,
    prefix: str = "",
) -> list[RecordedEvent[UntypedEvent]]:
    """Return wanted events among the nearest after (`step` 1) or before (-1) a position. Leave out damaged records.

    It counts events, not positions, because positions have gaps: on NATS, two commits are 4,096 positions apart.
    """
    found: list[RecordedEvent[UntypedEvent]] = []
    unread = NEAR_EVENTS

    def note(record: RecordedEvent[UntypedEvent]) -> bool:
        nonlocal position, unread
        position, unread = record.position, unread - 1
        return is_wanted(record)

    for _ in range(_DAMAGED_MAX):
        if step > 0:
            records = journal.records(position, prefix=prefix, event_type=UntypedEvent, skip_removed=True)
        else:
            records = journal.newest_records(until=max(position - 1, 0), prefix=prefix, event_type=UntypedEvent)
        try:
            await records.take(unread).filter(note).take(limit - len(found)).run_for_each(found.append)
        except CorruptRecordError as error:
            _logger.warning(_SKIPPED, error)
            beyond = (position + step, error.position or position)
            position = max(beyond) if step > 0 else min(beyond)
        else:
            break
    return found
