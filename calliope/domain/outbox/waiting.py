"""`WaitingEvent`: an event in an outbox, as a test of the application sees it."""

# ruff: noqa: UP046, UP047 - only a `TypeVar` can state a variance

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from calliope.domain.outbox.rows import unpacked
from calliope.events.codec import EventCodec
from calliope.events.recorded_event import RecordedEvent
from calliope.stores.protocol import AppendRequest
from calliope.stores.rows.placing import placed

E = TypeVar("E")
E_co = TypeVar("E_co", covariant=True)

COLUMNS = ("stream_id", "event_id", "events")


@dataclass(frozen=True)
class WaitingEvent(Generic[E_co]):
    """An event that was added to an outbox, and that no relay has moved yet.

    Attributes:
        stream_id: its stream.
        data: the event.
        tags: its labels, with those that its class declares.
        metadata: its context.
        event_id: the id that `add` returned. The events of one call share it.
    """

    stream_id: str
    data: E_co
    tags: frozenset[str]
    metadata: Mapping[str, Any]
    event_id: str


def waiting_in(rows: Sequence[Any], codec: EventCodec[E]) -> list[WaitingEvent[E]]:
    """Return the events of rows with the `COLUMNS`, in whichever form the application's connection gives rows."""
    events = []
    for row in rows:
        stream_id, event_id, content = [row[name] for name in COLUMNS] if isinstance(row, Mapping) else row
        for record in placed(AppendRequest(stream_id, "plain", unpacked(bytes(content)), 0), 0, 0):
            event = RecordedEvent(record, codec.decode(record), "")
            events.append(WaitingEvent(stream_id, event.data, event.tags, event.metadata, event_id))
    return events
