"""`related_records`: what caused an event, and what it caused. `neighbours_of`: the events before and after it.

Events name their cause in their metadata; see `calliope.context`. No index leads from a cause to its effects, so they
are searched near the event. A process manager can receive an event much later, so its steps are searched separately.
"""

import logging
from collections.abc import Callable
from typing import Any, NamedTuple

from calliope.domain.processes.events import EventReceived
from calliope.domain.reacting.following import CHUNK_RECORDS_MAX
from calliope.domain.reacting.own_streams import reserved_name
from calliope.errors import CorruptRecordError
from calliope.event import definition_of
from calliope.events.codec import UntypedEvent
from calliope.events.recorded_event import RecordedEvent
from calliope.inspection.followers import names_with_streams
from calliope.inspection.newest import newest_of_stream
from calliope.journal import Journal
from calliope.limits import RESERVED
from calliope.stores.record import position_of_minted_id
from calliope.streams.reading import end_before

NEAR_EVENTS = 10_000
"""How many events after an event are searched for its effects, and before it for a cause with an id of its own."""

EFFECTS_MAX = 100

_RECEIVED = definition_of(EventReceived).name

_IMPLIED_CAUSES = {
    "calliope.process.deadline-reached": ("calliope.process.deadline-set", "deadline_id"),
    "calliope.process.command-retried": ("calliope.process.command-parked", "command_id"),
    "calliope.process.command-skipped": ("calliope.process.command-parked", "command_id"),
    "calliope.job.succeeded": ("calliope.job.started", "planned"),
    "calliope.job.failed": ("calliope.job.started", "planned"),
}
"""For Calliope's events that name no cause: the type of their cause in the same stream, and a field that both have."""

_DAMAGED_MAX = 100
"""A search ends after it has passed so many damaged positions."""

_SKIPPED = "the search for related events skipped a damaged record: %s"

_logger = logging.getLogger(__name__)


class Related(NamedTuple):
    """The neighbours of an event in the chain of causes.

    Attributes:
        cause: the event that caused it, or None.
        effects: the events that it caused, at most `EFFECTS_MAX`.
        is_complete: whether all later events were searched.
    """

    cause: RecordedEvent[UntypedEvent] | None
    effects: list[RecordedEvent[UntypedEvent]]
    is_complete: bool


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
    searched = 0

    def is_effect(later: RecordedEvent[UntypedEvent]) -> bool:
        nonlocal searched
        searched += 1
        return later.metadata.get("causation_id") == record.id

    effects = await _near(journal, record.position, 1, is_effect, EFFECTS_MAX)
    is_complete = searched < NEAR_EVENTS
    if any(record.type == cause_type for cause_type, _ in _IMPLIED_CAUSES.values()):
        effects += await _near(journal, record.position, 1, lambda later: _implies(record, later), 1, record.stream_id)
    for manager in () if is_complete else await names_with_streams(journal, "process"):
        prefix = f"{reserved_name('process', manager)}:"
        if not any(each.stream_id.startswith(prefix) for each in effects):
            place = await _place_of_receipt(journal, prefix, record.position)
            for step, start in ((1, place), (-1, place + 1)):  # it records the events of one chunk in any order
                effects += await _near(journal, start, step, is_effect, 1, prefix, (_RECEIVED,), CHUNK_RECORDS_MAX)
    in_order = sorted({each.position: each for each in effects}.values(), key=lambda each: each.position)
    return Related(await _cause_of(journal, record), in_order[:EFFECTS_MAX], is_complete)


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
    if record.type in _IMPLIED_CAUSES:
        found = await _near(journal, record.position, -1, lambda each: _implies(each, record), 1, record.stream_id)
        return found[0] if found else None
    if not isinstance(cause_id, str):
        return None
    minted = position_of_minted_id(cause_id, journal.id)
    position = _field(record, "position") if minted is None and record.type == _RECEIVED else minted
    if isinstance(position, int):
        try:
            cause = await record_at(journal, position)
        except CorruptRecordError as error:
            _logger.warning(_SKIPPED, error)
            return None
        if minted is not None or (cause is not None and cause.id == cause_id):  # a copy may have other positions
            return cause
    found = await _near(journal, record.position, -1, lambda earlier: earlier.id == cause_id, 1)
    return found[0] if found else None


def _field(record: RecordedEvent[UntypedEvent], name: str) -> Any:
    return record.data.data.get(name) if isinstance(record.data.data, dict) else None


def _implies(cause: RecordedEvent[UntypedEvent], effect: RecordedEvent[UntypedEvent]) -> bool:
    cause_type, name = _IMPLIED_CAUSES.get(effect.type, ("", ""))
    is_pair = (cause.type, cause.stream_id) == (cause_type, effect.stream_id)
    return is_pair and _field(cause, name) == _field(effect, name)


async def _place_of_receipt(journal: Journal, prefix: str, position: int) -> int:
    """Return about where a process manager has passed a position. It receives events in order, so this bisects."""
    low, high = position, await journal.head()
    while low < high:
        middle = (low + high) // 2
        found = await _near(journal, middle, 1, lambda _: True, 1, prefix, (_RECEIVED,), 1)
        if found and isinstance(received := _field(found[0], "position"), int) and received < position:
            low = found[0].position
        else:
            high = middle
    return low


async def _near(
    journal: Journal,
    position: int,
    step: int,
    is_wanted: Callable[[RecordedEvent[UntypedEvent]], bool],
    limit: int,
    prefix: str = "",
    types: tuple[str, ...] = (),
    count: int | None = None,
) -> list[RecordedEvent[UntypedEvent]]:
    """Return wanted events among the nearest after (`step` 1) or before (-1) a position. Leave out damaged records.

    It counts events, not positions, because positions have gaps: on NATS, two commits are 4,096 positions apart.
    """
    found: list[RecordedEvent[UntypedEvent]] = []
    unread = count or NEAR_EVENTS

    def note(record: RecordedEvent[UntypedEvent]) -> bool:
        nonlocal position, unread
        position, unread = record.position, unread - 1
        return is_wanted(record)

    for _ in range(_DAMAGED_MAX):
        if step > 0:
            records = journal.records(position, prefix=prefix, types=types, event_type=UntypedEvent, skip_removed=True)
        else:
            records = journal.newest_records(
                until=max(position - 1, 0), prefix=prefix, types=types, event_type=UntypedEvent
            )
        try:
            await records.take(unread).filter(note).take(limit - len(found)).run_for_each(found.append)
        except CorruptRecordError as error:
            _logger.warning(_SKIPPED, error)
            beyond = (position + step, error.position or position)
            position = max(beyond) if step > 0 else min(beyond)
        else:
            break
    return found
