"""Lets the concurrent events of a stream share their replays, by looking at the records that follow a batch.

After a network partition, each event of the other side is concurrent. A replay for each batch would cost the square of
their number. The offset must not simply pass them until the last one, because waiters take it for what the view has.

* A target with transactions gets a larger batch, up to the last concurrent event: `read_ahead`, `batches_of`.
* `AtLeastOnce` saves its offset after each event, so that a kill repeats no mail of another stream. It replays the
  stream early instead: `EarlyReplays`. That would not suit the other targets, whose view must match its offset exactly.

Neither stores anything. A worker that takes over meets the next concurrent event, and replays the stream again.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress

from calliope.domain.projections.agreed_order import AgreedOrder
from calliope.domain.projections.selection import Record
from calliope.domain.reacting.parked import parked_unread
from calliope.errors import CalliopeError
from calliope.flow import Source
from calliope.flow.running.closing import opened
from calliope.streams.reading import PAGE_RECORDS_MIN

AHEAD_RECORDS_MAX = 100_000
"""How many records are read ahead, unless a stream that is replayed has more. Its replay holds as many in memory."""

AHEAD_STREAMS_MAX = 2_048
"""Reading ahead ends at this many streams with concurrent events. A batch holds all their events in memory."""


async def read_ahead(
    records: Sequence[Record], following: Source[Record], needs_replay: Callable[[Record], bool]
) -> list[Record]:
    """Return some records and those that follow, until they are as many as the events that their replays will handle.

    So all replays but the last cost no more than the records that they cover.
    """
    read: list[Record] = []
    lengths: dict[str, int] = {}  # of the replay of each stream
    total = longest = 0
    # A record that cannot be read only ends the search. The feed meets the same error when that record is due.
    with suppress(CalliopeError):
        async with opened(following.open()) as inlet:
            while records:
                read += records
                for record in filter(needs_replay, records):
                    total += record.sequence_number - lengths.get(record.stream_id, 0)
                    lengths[record.stream_id] = record.sequence_number
                    longest = max(longest, record.sequence_number)
                wanted = min(total, max(AHEAD_RECORDS_MAX, longest))
                if len(read) >= wanted or len(lengths) >= AHEAD_STREAMS_MAX:
                    break
                records = await inlet.pull(PAGE_RECORDS_MIN)
    return read or list(records)


def batches_of(
    records: Sequence[Record], size: int, needs_replay: Callable[[Record], bool]
) -> Iterator[Sequence[Record]]:
    """Divide records into batches of a size. A batch grows until it has the last concurrent record of its streams."""
    if len(records) <= size:  # the common case
        yield from [records] if records else []
        return
    last_index = {record.stream_id: index for index, record in enumerate(records) if needs_replay(record)}
    start, end = 0, size
    for index, record in enumerate(records):
        if needs_replay(record):
            end = max(end, last_index[record.stream_id] + 1)
        if index + 1 == min(end, len(records)):
            yield records[start:end]
            start, end = end, end + size


class EarlyReplays:
    """Replays a stream at its first concurrent record, with its stored events up to its last concurrent record.

    The records between the two then need no handler. At the last one, the stream is replayed again. So in the end each
    event was handled after all earlier events of other streams, which its handler may look up.

    Args:
        order: finds the last concurrent record.
        replay: returns the events of the replay at a record, or raises the error that prevents it.
    """

    def __init__(self, order: AgreedOrder, replay: Callable[[Record], Awaitable[Sequence[Record]]]) -> None:
        self._order = order
        self._replay = replay
        self._next_replay_at: dict[str, int] = {}
        self._failing_at: dict[str, int] = {}

    def includes(self, record: Record) -> bool:
        """Return whether an early replay has handled a record, and a later replay will handle it again."""
        return record.position < self._next_replay_at.get(record.stream_id, 0)

    async def replay(self, record: Record, until: int) -> tuple[Sequence[Record], int]:
        """Return the events to handle at a concurrent record, and the position up to which they include its stream.

        Args:
            record: the record.
            until: the last position that may be included.
        """
        failing_at = self._failing_at.get(record.stream_id, 0)
        if failing_at > record.position:
            until = min(until, failing_at - 1)
        while True:
            try:
                last = await self._order.last_concurrent(record, until)
                return await self._replay(last), last.position
            except CalliopeError as error:
                # A later event that cannot be read must park the projection at its own position, not spoil this replay.
                unread = parked_unread(error)
                if unread is None or not record.position < unread.position <= until:
                    break
                until = unread.position - 1
        return await self._replay(record), record.position

    def note(self, record: Record, through: int) -> None:
        """Note that the replay at a record has handled its stream up to a position."""
        if through > record.position:
            self._next_replay_at[record.stream_id] = through
        else:
            self._next_replay_at.pop(record.stream_id, None)
        if self._failing_at.get(record.stream_id, 0) <= record.position:
            self._failing_at.pop(record.stream_id, None)

    def end_before(self, event: Record) -> None:
        """Keep an event whose handler has failed out of early replays. It is tried again at its own position."""
        self._failing_at[event.stream_id] = event.position
