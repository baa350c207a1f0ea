"""The state of an aggregate before and after one of its events."""

from collections.abc import Sequence
from typing import Any

import msgspec

from calliope import CalliopeError, Journal, RecordedEvent, UntypedEvent
from calliope.domain import Repository
from calliope.events.codec import event_classes, known_versions
from replication.http_api.plain_values import as_json

EVENTS_MAX = 10_000
"""The state of an aggregate with more events than these before the event is not shown."""


async def states_around(
    journal: Journal, aggregates: Sequence[Repository[Any, Any, Any]], record: RecordedEvent[UntypedEvent]
) -> dict[str, Any] | None:
    """Return the state of an event's aggregate before and after the event, or None if its aggregate is unknown."""
    repository = next((each for each in aggregates if _has_written(each, record)), None)
    if repository is None:
        return None
    if record.sequence_number > EVENTS_MAX:
        return {"error": f"the stream has more than {EVENTS_MAX:,} events before this one"}
    stream: Any = journal.event_stream(record.stream_id, repository.event_type)
    decider = repository.decider
    try:
        events = await stream.query(until=record.sequence_number).run_collect()
        state = decider.state_of(events[:-1])
        before = _plain(state)  # now, because `evolve` may change the state in place
        return {"before": before, "after": _plain(decider.state_after(events[-1:], state))}
    except (CalliopeError, TypeError, ValueError, LookupError, AttributeError) as error:
        return {"error": f"{type(error).__name__}: {error}"}


def _has_written(repository: Repository[Any, Any, Any], record: RecordedEvent[UntypedEvent]) -> bool:
    return (
        repository.replica_id is None
        and record.stream_id.startswith(repository.prefix)
        and (
            repository.event_type is UntypedEvent or record.type in known_versions(event_classes(repository.event_type))
        )
    )


def _plain(state: Any) -> Any:
    return as_json(msgspec.to_builtins(state, enc_hook=repr))
