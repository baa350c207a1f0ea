"""`FeedId`: the id of a server-sent event, such as `17-9f3a01bc`: a number, and the checksum of the event with it.

After a restore, or after a stream was deleted, new events get numbers that a client has seen. The checksum shows that.
An id without a checksum is valid too, but shows it only until the new events reach its number.
"""

import re
from typing import Any, NamedTuple, Self

from calliope.domain.derived.stream import DerivedStream
from calliope.errors import CorruptRecordError, EventsRemovedError
from calliope.events.recorded_event import RecordedEvent
from calliope.journal import Journal
from calliope.limits import POSITION_MAX
from calliope.retention.reader import WholeReader
from calliope.retention.same_event import checksum_at, is_same_event
from calliope.stores.record import Selection, StreamKind
from calliope.streams.event_stream import EventStream
from calliope.streams.reading import UNDECODED, stored_source
from calliope.streams.replicated_stream import ReplicatedEventStream

BEYOND_THE_END = "is beyond the last event: the stream was deleted, or the journal was restored; open a new feed"
REPLACED = "names an event that was replaced: the stream was deleted, or the journal was restored; open a new feed"

Numbered = Journal | EventStream[Any] | ReplicatedEventStream[Any] | DerivedStream
"""What numbers the events of a feed: a journal by position, or a stream by sequence number."""

_ID = re.compile("([0-9]{1,19})(?:-([0-9a-f]{8}))?")


class FeedId(NamedTuple):
    """Where a client continues: after a number. `checksum` is that of the event with this number, if it is known."""

    number: int
    checksum: int | None = None

    @classmethod
    def parse(cls, text: str) -> Self | None:
        """Return the id in a text, or None if it is invalid."""
        found = _ID.fullmatch(text)
        if found is None or not bool(found[2]) <= int(found[1]) <= POSITION_MAX:  # no event has the number 0
            return None
        return cls(int(found[1]), int(found[2], 16) if found[2] else None)

    def __str__(self) -> str:
        return str(self.number) if self.checksum is None else f"{self.number}-{self.checksum:08x}"


async def id_at(events: Numbered, number: int) -> FeedId:
    """Return the id for a number. It has no checksum if no event has this number, or if that event is damaged."""
    if number == 0:
        return FeedId(0)
    if isinstance(events, DerivedStream):
        entry = await events.query(number - 1, number).run_first(None)
        return FeedId(number, None if entry is None else entry.record.checksum)
    if isinstance(events, Journal):
        return FeedId(number, await checksum_at(events.reader, number))
    kind: StreamKind = "plain" if isinstance(events, EventStream) else "replicated"
    # `records` would decode the event, which needs its class and its keys.
    reader, selection = events._reader, Selection(events.stream_id, kind=kind)  # noqa: SLF001
    try:
        record = await stored_source(reader, selection, number - 1, number, UNDECODED).run_first(None)
    except EventsRemovedError as error:  # only the position of a stream's last removed event is known
        if error.through != number or not isinstance(reader, WholeReader):
            return FeedId(number)
        return FeedId(number, await checksum_at(reader, error.position or 0))
    except CorruptRecordError:  # a client may begin after a damaged event
        return FeedId(number)
    return FeedId(number, None if record is None else RecordedEvent(record, None, reader.journal_id).checksum)


async def last_number(events: Journal | EventStream[Any] | ReplicatedEventStream[Any]) -> int:
    """Return the highest number that a client can have seen."""
    if isinstance(events, Journal):
        return await events.head()
    return await (events.version() if isinstance(events, EventStream) else events.sequence_number())


async def why_stale(events: Numbered, seen: FeedId) -> str:
    """Return why a client that continues after an id could miss events; an empty text if it cannot."""
    if isinstance(events, DerivedStream):  # it skips no number, so a missing one is beyond its end
        found = await id_at(events, seen.number)
        if found.checksum is None:
            return BEYOND_THE_END
        return "" if seen.checksum in (None, found.checksum) else REPLACED
    if seen.number > await last_number(events):
        return BEYOND_THE_END
    if seen.checksum is None:
        return ""
    if isinstance(events, Journal):
        return "" if await is_same_event(events.reader, seen.number, seen.checksum, "a feed's client") else REPLACED
    # A stream loses its first events first, so before an unknown one it has none that the client could miss.
    return "" if (await id_at(events, seen.number)).checksum in (None, seen.checksum) else REPLACED
