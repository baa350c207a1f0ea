"""Finds the events of a replicated stream that a snapshot does not cover, without reading all those that it covers.

Each replica has the events in another order, so the uncovered ones can be anywhere. But their number is known: the
length of the stream minus the number of covered events. The search goes backwards until it has that many.
"""

from calliope.errors import EventsRemovedError
from calliope.events.recorded_event import RecordedEvent
from calliope.retention.stream_ends import last_removed
from calliope.stores.protocol import EventStore
from calliope.streams.replicated_stream import ReplicatedEventStream
from crdts import VersionVector


async def uncovered_records[E](
    stream: ReplicatedEventStream[E], covered: VersionVector, store: EventStore
) -> tuple[list[RecordedEvent[E]], RecordedEvent[E]] | None:
    """Return the uncovered records in stream order, and the last record of the stream; None if that is impossible.

    Args:
        stream: the stream.
        covered: the events of the snapshot.
        store: the journal without its archive. The archive is read only if it has an uncovered event.
    """
    if not (await stream.version()).descends(covered):
        return None
    after = sum(covered.values())
    try:
        records = await stream.records(after).run_collect()
        if not records:
            return None
        last = records[-1]
        wanted, found = last.sequence_number - after, _without(covered, records)
        while len(found) < wanted and after:
            removed = await last_removed(store, stream.stream_id, "replicated")
            earliest = removed.through if removed is not None and removed.through < after else 0
            after, until = max(2 * after - last.sequence_number, earliest), after  # doubles the searched range
            found = _without(covered, await stream.records(after, until).run_collect()) + found
    except EventsRemovedError:
        return None
    # There are fewer if a version covers two events, because two journals have used one replica id.
    return (found, last) if len(found) == wanted else None


def _without[E](covered: VersionVector, records: list[RecordedEvent[E]]) -> list[RecordedEvent[E]]:
    return [record for record in records if not covered.descends(record.version)]
