"""The newest events of a journal or a stream, in parts that a web page can wait for."""

from collections.abc import Callable
from typing import NamedTuple

import anyio

from calliope.errors import EventsRemovedError
from calliope.events.codec import EventCodec, UntypedEvent
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal
from calliope.stores.record import Selection
from calliope.streams.backwards import page_backwards
from calliope.streams.decoding import recorded_event_decoder
from calliope.streams.reading import PAGE_RECORDS_MAX

SEARCH_SECONDS = 0.5
"""After how many seconds a search pauses, unless its caller chooses otherwise."""

_plain_data: EventCodec[UntypedEvent] = EventCodec(UntypedEvent)


class Newest(NamedTuple):
    """A part of a search.

    Attributes:
        records: the events that were found, the newest first.
        searched: every matching event after this position is among the records. 0: there are no others.
    """

    records: list[RecordedEvent[UntypedEvent]]
    searched: int


async def newest_records(
    journal: Journal,
    selection: Selection,
    *,
    limit: int,
    before: int | None = None,
    hides_own: bool = False,
    matches: Callable[[RecordedEvent[None]], bool] | None = None,
    seconds: float = SEARCH_SECONDS,
) -> Newest:
    """Return the newest events of a journal that match, as plain data.

    Args:
        journal: the journal.
        selection: the events to find.
        limit: how many events at most.
        before: only events before this position; to continue a search, `searched + 1` of its last part.
        hides_own: leave out the events that Calliope writes for processes, jobs and timers.
        matches: a further condition, which gets each event without its data.
        seconds: the search pauses after the page during which this time ends.
    """
    end = await journal.head() if before is None else before - 1
    decode = recorded_event_decoder(_plain_data, journal.id).decode
    found: list[RecordedEvent[UntypedEvent]] = []
    ends_at, page_records = anyio.current_time() + seconds, limit
    while end:
        records, end = await page_backwards(journal.store, selection, until=end, limit=page_records)
        if matches is not None:
            records = [each for each in records if matches(RecordedEvent(each, None, journal.id))]
            page_records = min(page_records * 2, PAGE_RECORDS_MAX)
        found += [decode(each) for each in records if not (hides_own and each.stream_id.startswith("calliope:"))]
        if len(found) >= limit:
            return Newest(found[:limit], found[limit - 1].position - 1)
        if anyio.current_time() > ends_at:
            break
    return Newest(found, end)


async def newest_of_stream(
    journal: Journal, stream_id: str, *, limit: int, before: int | None = None
) -> list[RecordedEvent[UntypedEvent]]:
    """Return the newest events of a stream of either kind, as plain data, the newest first.

    Args:
        journal: the journal.
        stream_id: the stream.
        limit: how many events at most.
        before: only events before this sequence number.
    """
    summary = await journal.store.stream(stream_id)
    end = 0 if summary is None else summary.sequence_number
    end = end if before is None else min(end, before - 1)
    decoder = recorded_event_decoder(_plain_data, journal.id)
    found: list[RecordedEvent[UntypedEvent]] = []
    after = max(end - limit, 0)
    while after < end:  # a page ends early if its events are large
        try:
            page = await journal.store.read_stream(stream_id, after=after, limit=end - after)
        except EventsRemovedError as removed:
            after = removed.through
            continue
        if not page.run:  # the stream was deleted meanwhile
            break
        found += decoder.decoded([record for record in page.records if not record.is_blank])
        after = page.run.last_sequence_number
    return found[::-1]
