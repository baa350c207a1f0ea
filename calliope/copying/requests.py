"""Rebuild requests from records, so that the copy is written in the same requests as its source.

An event id from a caller identifies a whole request: persisting again with it returns the records of all its events.
A record does not say how many these are. If another event of the same stream and time follows, we ask the source, in
a way that works with every store: we send the request again, with an expected version that no stream has. The store
then returns the records of the first time or refuses the request, and never writes.

Events without an id from a caller are grouped if they share stream, time and attributes, as the events of one request
do. Nothing depends on the original groups.
"""

from collections.abc import Sequence

from calliope.errors import ExpectedVersionError
from calliope.limits import POSITION_MAX
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.protocol import AppendRequest, EventStore
from calliope.stores.record import NewEvent, StoredRecord

REQUEST_EVENTS = 256
"""The maximum number of events to group if they have no id from a caller."""

REQUEST_BYTES = 512 * 1024
"""The maximum size of such a group's payloads, in bytes; a larger event stands alone."""


async def requests_of(source: EventStore, page: Sequence[StoredRecord]) -> list[Sequence[StoredRecord]]:
    """Return the records of each request in a page, in order; the last request may extend beyond the page."""
    named = await _named(source, page)
    requests = []
    start = 0
    while start < len(page):
        is_named = page[start].attributes.event_id is not None
        requests.append(named.get(start, page[start : start + 1]) if is_named else _unnamed(page, start))
        start += len(requests[-1])
    return requests


async def _named(source: EventStore, page: Sequence[StoredRecord]) -> dict[int, Sequence[StoredRecord]]:
    """Ask the source for the records of requests whose end the page does not show; the keys are their first places."""
    named: dict[int, Sequence[StoredRecord]] = {}

    async def ask(start: int) -> None:
        record = page[start]
        event = NewEvent(record.type, record.payload, record.attributes)
        event_id = record.attributes.event_id
        request = AppendRequest(record.stream_id, "plain", [event], record.timestamp, POSITION_MAX, event_id)
        try:
            first_time = await source.append(request)
        except ExpectedVersionError:  # the id identifies no request: it was copied from another journal
            return
        if first_time[0].position == record.position:
            named[start] = first_time

    unclear = [start for start in range(len(page)) if page[start].attributes.event_id and _may_go_on(page, start)]
    await submitted_in_order([lambda start=start: ask(start) for start in unclear])
    return named


def _may_go_on(page: Sequence[StoredRecord], start: int) -> bool:
    """Return whether the next record may belong to the same request."""
    if start + 1 == len(page):
        return True
    record, following = page[start], page[start + 1]
    return following.stream_id == record.stream_id and following.timestamp == record.timestamp


def _unnamed(page: Sequence[StoredRecord], start: int) -> Sequence[StoredRecord]:
    stream_id, timestamp = page[start].stream_id, page[start].timestamp
    end, byte_count = start + 1, len(page[start].payload)
    for record in page[start + 1 : start + REQUEST_EVENTS]:
        byte_count += len(record.payload)
        if record.stream_id != stream_id or record.timestamp != timestamp or byte_count > REQUEST_BYTES:
            break
        if record.attributes.event_id is not None or record.sequence_number != page[end - 1].sequence_number + 1:
            break
        if record.attributes is not page[start].attributes:  # else a store would repeat them for each event
            break
        end += 1
    return page[start:end]
