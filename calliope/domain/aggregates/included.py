"""`IncludedEvents`: tells with a few reads whether a replicated aggregate in memory includes deleted events.

A deletion takes with each event all that its writer had observed. So it always takes a *root*: an event whose writer
had observed nothing. Most streams have one root, which is their first event.
"""

from collections.abc import Sequence
from typing import Any

from calliope.events.recorded_event import RecordedEvent
from calliope.retention.stream_ends import records_left
from calliope.stores.record import StoredRecord
from calliope.stores.store import Store


class IncludedEvents:
    """The sequence numbers of the roots in a state."""

    def __init__(self) -> None:
        self._roots: set[int] = set()

    def add(self, records: Sequence[RecordedEvent[Any]]) -> None:
        """Note further events of the state, in the order of the stream."""
        for record in records:
            version = record._record.version  # noqa: SLF001 - the public one is a copy
            if sum(version.values()) == 1:
                self._roots.add(record.sequence_number)
            elif not self._roots:  # a snapshot has the first events
                self._roots.add(1)

    async def are_stored(self, store: Store, stream_id: str, version: int, position: int) -> bool:
        """Return whether the stream has these events. The last one has the number `version`, and a position."""
        for number in self._roots:
            if await _record(store, stream_id, number) is None:
                return False
        last = await _record(store, stream_id, version)
        return last is not None and last.position == position  # else the id has a new stream


async def has_lost_events(store: Store, stream_id: str) -> bool:
    """Return whether a stream lacks its first event, or events that its version counts."""
    # The length comes last, so that a write in between cannot look like a loss.
    count = sum((await store.stream_version(stream_id)).values())
    stream = await store.stream(stream_id, kind="replicated")
    return stream is None or stream.sequence_number < count or await _record(store, stream_id, 1) is None


async def _record(store: Store, stream_id: str, number: int) -> StoredRecord | None:
    found = await records_left(store, stream_id, number - 1, 1, "replicated")
    return found[0] if found and found[0].sequence_number == number and not found[0].is_blank else None
