"""`outside_of`: what decides whether some events of a replicated stream are concurrent with its other events.

A writer's events are ordered, so two of them stand for all that it has written outside a page of the stream. An event
that knows the writer's last earlier event knows all earlier ones. If the writer's first later event knows an event, all
later ones do.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from calliope.errors import EventsRemovedError
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal
from calliope.streams.reading import PAGE_RECORDS_MAX

LATER_EVENTS_MAX = 10_000
"""How many events after a page are searched for the first one of each writer."""


class Outside(NamedTuple):
    """The events of a replicated stream before and after a page.

    Attributes:
        earlier: the counter of each writer's last event before the page.
        later: the version of each writer's first event after the page.
        is_complete: whether no writer is missing.
    """

    earlier: dict[str, int]
    later: dict[str, dict[str, int]]
    is_complete: bool


async def outside_of(journal: Journal, page: Sequence[RecordedEvent[Any]]) -> Outside:
    """Return the events around a page of a replicated stream. The page has its newest event first, and is not empty."""
    store, stream_id = journal.store, page[0].stream_id
    # Read first: a writer that is in this version, but neither in the page nor after it, has only earlier events.
    totals = (await store.stream_version(stream_id)).to_dict()
    later: dict[str, dict[str, int]] = {}
    after, is_complete = page[0].sequence_number, False
    while not is_complete and after < page[0].sequence_number + LATER_EVENTS_MAX:
        try:
            found = await store.read_stream(stream_id, after=after, limit=PAGE_RECORDS_MAX)
        except EventsRemovedError:  # the page was archived meanwhile
            break
        is_complete = not found.run
        for record in found.records:
            later.setdefault(record.writer, dict(record.version))
            after = record.sequence_number
    earlier = totals if is_complete else {}
    earlier |= {writer: version[writer] - 1 for writer, version in later.items()}
    for event in page:  # the oldest event of each writer comes last
        earlier[writer_of(event)] = event.version.to_dict()[writer_of(event)] - 1
    return Outside({writer: counter for writer, counter in earlier.items() if counter}, later, is_complete)


def writer_of(record: RecordedEvent[Any]) -> str:
    """Return the name under which versions count an event, such as `berlin~4a676c5c`; empty in a plain stream."""
    return record._record.writer  # noqa: SLF001 - users need only the replica id
