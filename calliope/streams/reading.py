"""Inlets that read records from a store and decode them: finite and live.

Invariant: each element is returned once and in order. Between stored and new records, none is missing or repeated:
positions tell them apart, and the inlet awaits nothing between checking the tail and waiting for it.

Invariant: memory use is limited by one page, however long the stream is.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from operator import attrgetter
from typing import Generic, Protocol, TypeVar

from calliope.errors import (
    CorruptRecordError,
    EventsRemovedError,
    StreamKindError,
)
from calliope.events.bookmark import check_offset
from calliope.flow import Source
from calliope.limits import POSITION_MAX, RESERVED
from calliope.stores.protocol import EventStore, Page, StreamSummary
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.run import RecordRun, Run
from calliope.streams.decoding import RecordDecoder, Undelivered

T = TypeVar("T")

PAGE_RECORDS_MIN = 256
"""The number of records to read at once for a consumer that requests only a few."""

PAGE_RECORDS_MAX = 2_048
"""The maximum number of records to read, decode and hold at once."""


class ClosedStreams(Protocol):
    """Knows which streams have left a journal as a whole."""

    async def warn_if_closed(self, stream_id: str, head: int, *, is_replaced: bool = False) -> None:
        """Log that a reader may lack events. It has found none up to the position `head`, or those of a new stream."""
        ...


async def check_not_replicated(store: EventStore, stream_id: str, page: Page) -> None:
    """Raise `StreamKindError` if a page of a plain stream is empty because its id has only a replicated stream.

    Calliope's own readers treat such a stream as empty, so that a foreign one with a reserved id stops no follower.
    """
    if page.run or page.is_id_unused or stream_id.startswith(RESERVED):
        return
    if (found := await store.stream(stream_id)) and found.kind != "plain":
        raise StreamKindError(stream_id, "plain", found.kind)


class Reading:
    """The position of a reader: in one stream by sequence number, or in a journal by position.

    The cursor has two parts. `after` is the sequence number or position after which the store is read next.
    `_last_position` is the journal position of the last record that was read. A reader of one stream needs both: if the
    stream is deleted and its id is used again, sequence numbers start again at 1, but positions go on. `_last_position`
    is 0, for "unknown", at the start, after a setback, and after skipping removed events.

    Args:
        store: the store to read.
        selection: the records to read; if it has a stream id, only those of that stream.
        after: start after this sequence number (one stream) or position (journal).
        closed: is asked when the stream has no further events.

    Attributes:
        head: the journal's highest position when the last page across streams was read.
    """

    def __init__(
        self, store: EventStore, selection: Selection, after: int, closed: ClosedStreams | None = None
    ) -> None:
        self._closed_streams = None if selection.skip_removed else closed
        self.store = store
        self.selection = selection
        self.after = after
        self.head = 0
        self._last_position = 0  # of the record with the number `after`; 0: unknown
        is_journal = selection.stream_id is None
        self.place_of: Callable[[StoredRecord], int] = attrgetter("position" if is_journal else "sequence_number")
        self._last_place: Callable[[Run], int] = attrgetter("last_position" if is_journal else "last_sequence_number")

    async def next_page(self, limit: int, *, is_live: bool = False) -> Page:
        """Read the next page and move past it."""
        if self.selection.stream_id is not None:
            page = await self._page_of(self.selection.stream_id, limit)
            # An empty page usually means that nothing is new. But the stream may have left the journal, a live reader
            # may have begun at its end and know no position yet, or the id may belong to a replicated stream.
            if not page.run and self._closed_streams is not None:
                await self._closed_streams.warn_if_closed(self.selection.stream_id, page.head)
            if is_live and self.after and not page.run and self._may_be_replicated():
                await self._find_last_position(self.selection.stream_id, page)
            if self._may_be_replicated():
                await check_not_replicated(self.store, self.selection.stream_id, page)
        else:
            page = await self.store.read_all(self.selection, after=self.after, limit=limit)
            # Move past the records that did not match too, so that the next page does not search them again.
            self.after, self.head = max(self.after, page.through), page.head
        # Before the filter below: the cursor must also pass the records that the filter drops.
        self._step_behind(page.run)
        if (self.selection.since, self.selection.before, self.selection.or_replicated) != (None, None, None):
            # Not every store heeds these conditions.
            return Page(RecordRun(self.selection.among(page.records)), page.through, page.head)
        return page

    async def _page_of(self, stream_id: str, limit: int) -> Page:
        while True:
            try:
                return await self.store.read_stream(stream_id, after=self.after, limit=limit, kind=self.selection.kind)
            except EventsRemovedError as error:
                if not self.selection.skip_removed:
                    raise
                self.after, self._last_position = error.through, 0

    async def _find_last_position(self, stream_id: str, empty: Page) -> None:
        """Look up where a reader begins. By its number alone, it would skip events of a new stream with this id."""
        with suppress(EventsRemovedError, CorruptRecordError):
            last = (await self.store.read_stream(stream_id, after=self.after - 1, limit=1, kind="plain")).run
            # A record beyond the empty page was written after it, so it is not the one that the reader has seen.
            if last and last.last_position <= empty.through:
                self._last_position = last.last_position

    async def go_back(self, position: int) -> None:
        """Continue after an earlier position, because the store has lost all records after it."""
        stream_id, kind = self.selection.stream_id, self.selection.kind
        self._last_position = 0
        if stream_id is None:
            self.after = min(self.after, position)
            return
        stream = await self.store.stream(stream_id, kind=kind)  # read first: it must not count events the page lacks
        last, through = 0 if stream is None else stream.sequence_number, position
        # The cursor counts sequence numbers, but the loss is given as a position. So find the stream's first record
        # after that position, and continue before it. Without such a record, continue at the stream's end.
        while True:
            page = await self.store.read_all(self.selection, after=through, limit=1)
            if page.run or page.complete:
                break
            through = page.through
        self.after = min(self.after, page.records[0].sequence_number - 1 if page.run else last)

    async def next_live_page(self, limit: int) -> Page:
        """Like `next_page`, but start again if the stream was deleted and its id was used for a new one."""
        # `_was_replaced` must judge the cursor from before the page. So the cursor is set back, and moves only after
        # the answer.
        before_page = self.after, self._last_position
        page = await self.next_page(limit, is_live=True)
        after_page = self.after, self._last_position
        self.after, self._last_position = before_page  # so that an error below skips nothing
        if await self._was_replaced():  # asked after the page was read, so a deletion in between is noticed too
            if self._closed_streams is not None:
                await self._closed_streams.warn_if_closed(self.selection.stream_id or "", page.head, is_replaced=True)
            self.after = self._last_position = 0
            return await self.next_page(limit)
        self.after, self._last_position = after_page
        return page

    async def _was_replaced(self) -> bool:
        """Return whether the stream now starts after the last record that was read."""
        stream_id = self.selection.stream_id
        if stream_id is None or self.selection.kind != "plain" or not self._last_position:
            return False
        removed = 0
        with suppress(CorruptRecordError):
            # Find the oldest record that is left. Only in a new stream can it come after `_last_position`.
            while removed < self.after:
                try:
                    first = await self.store.read_stream(stream_id, after=removed, limit=1, kind="plain")
                except EventsRemovedError as error:
                    removed = error.through
                else:
                    return bool(first.run) and first.run.last_position > self._last_position
            try:  # no event with a known number is left, so ask whether a removed one may be new
                selection = Selection(stream_id=stream_id, kind="plain")
                await self.store.read_all(selection, after=self._last_position, limit=1)
            except EventsRemovedError:
                return True
        return False

    def _may_be_replicated(self) -> bool:
        """Return whether a reader of a plain stream knows of no record that proves the stream's kind."""
        return self.selection.kind == "plain" and self.selection.stream_id is not None and not self._last_position

    def must_check_kind(self, position: int) -> bool:
        """Return whether the tail has replicated records after a position, with the id of an awaited plain stream."""
        return self._may_be_replicated() and bool(
            self.store.tail.after(position, Selection(stream_id=self.selection.stream_id, kind="replicated"))
        )

    def next_from_tail(self, position: int) -> Run:
        """Return the records that the tail has after a position, and move past them."""
        tail = self.store.tail
        return self.next_among(tail.after(position, self.selection), tail.position)

    def next_among(self, found: Sequence[StoredRecord], through: int) -> Run:
        """Return the unread ones of the matching records through a position, and move past them."""
        if self._last_position:  # numbers start again if the stream was deleted, positions do not
            after = max(self._last_position, self.after if self.selection.stream_id is None else 0)
            run = RecordRun([record for record in found if record.position > after])
        else:
            run = RecordRun([record for record in found if self.place_of(record) > self.after])
        self._step_behind(run)
        if self.selection.stream_id is None:  # so the later removal of other records does not concern this reader
            self.after = max(self.after, through)
        return run

    def _step_behind(self, run: Run) -> None:
        if run:
            self.after, self._last_position = self._last_place(run), run.last_position


def stored_source(
    store: EventStore,
    selection: Selection,
    after: int,
    until: int | None,
    decoder: RecordDecoder[T],
    closed: ClosedStreams | None = None,
) -> Source[T]:
    """Return a source of the records that are stored when it runs.

    Raises:
        TypeError, ValueError: `after` or `until` is not a valid position.
    """
    check_offset("after", after)
    if until is not None:
        check_offset("until", until)
    return Source.from_inlet(lambda: StoredInlet(Reading(store, selection, after, closed), decoder, until))


def live_source(
    store: EventStore, selection: Selection, after: int, decoder: RecordDecoder[T], closed: ClosedStreams | None = None
) -> Source[T]:
    """Return a source of the stored records, followed by new ones.

    Raises:
        TypeError, ValueError: `after` is not a valid position.
    """
    check_offset("after", after)
    return Source.from_inlet(lambda: LiveInlet(Reading(store, selection, after, closed), decoder))


class StoredInlet(Generic[T]):
    """Returns the elements that are stored at the time of the first pull, then ends.

    Args:
        reading: where to read.
        decoder: decodes the records.
        until: the last sequence number (one stream) or position (journal) to return; None for no limit.
    """

    def __init__(self, reading: Reading, decoder: RecordDecoder[T], until: int | None) -> None:
        self._reading = reading
        self._undelivered = Undelivered(decoder)
        self._until = until
        self._head: int | None = None
        self._finished = until is not None and until <= reading.after

    async def pull(self, limit: int, /) -> list[T]:
        """Return the next elements; see `Inlet.pull`."""
        while not self._undelivered and not self._finished:
            await self._read(limit)
        return await self._undelivered.take_with_keys(limit, for_ever=False)

    async def aclose(self) -> None:
        """Drop the elements that were read ahead."""
        self._finished = True
        self._undelivered.clear()

    async def _read(self, limit: int) -> None:
        limit = min(max(limit, PAGE_RECORDS_MIN), PAGE_RECORDS_MAX)
        if self._until is not None:
            limit = min(limit, self._until - self._reading.after)
        page = await self._reading.next_page(limit)
        if self._head is None:  # the first page fixes the end, so that a query ends although writers go on
            self._head = page.head
        self._undelivered.put(self._up_to_end(page.run, self._head))
        # A short or empty page does not mean the end; only `through` says how far the store has searched.
        self._finished = page.through >= self._head or (self._until is not None and self._reading.after >= self._until)

    def _up_to_end(self, run: Run, head: int) -> Run:
        until = POSITION_MAX if self._until is None else self._until
        if not run or (run.last_position <= head and self._reading.after <= until):
            return run
        place_of = self._reading.place_of
        return RecordRun([record for record in run.records if record.position <= head and place_of(record) <= until])


class LiveInlet(Generic[T]):
    """Returns the stored elements, then new ones, until it is closed.

    Args:
        reading: where to read.
        decoder: decodes the records.
    """

    def __init__(self, reading: Reading, decoder: RecordDecoder[T]) -> None:
        self._reading = reading
        self._undelivered = Undelivered(decoder)
        self._through = -1  # the journal is read through this position; no tail covers -1, so the store is read first
        self._setbacks = len(reading.store.tail.setbacks)  # how many of them the cursor has allowed for

    async def pull(self, limit: int, /) -> list[T]:
        """Return the next elements, and wait if there are none yet; see `Inlet.pull`."""
        while not self._undelivered:
            self._undelivered.put(await self._read(limit))
        return await self._undelivered.take_with_keys(limit, for_ever=True)

    async def aclose(self) -> None:
        """Drop the elements that were read ahead."""
        self._undelivered.clear()

    async def _read(self, limit: int) -> Run:
        tail = self._reading.store.tail
        # 1. After a setback (data loss on failover), new records reuse the lost positions. The cursor goes back, or it
        #    would skip them. This is a loop because another setback can come during `go_back`.
        while self._setbacks < len(tail.setbacks):
            setbacks = len(tail.setbacks)
            await self._reading.go_back(min(tail.setbacks[self._setbacks :]))
            self._setbacks, self._through = setbacks, -1
        # 2. Catch up from the store while the tail does not reach back far enough. Only this path checks the stream's
        #    kind, so it is also taken when a replicated stream appears under the awaited id.
        if not tail.covers(self._through) or self._reading.must_check_kind(self._through):
            after = self._reading.after
            page = await self._reading.next_live_page(min(max(limit, PAGE_RECORDS_MIN), PAGE_RECORDS_MAX))
            if self._setbacks < len(tail.setbacks):  # new records may precede this page
                self._reading.after = after
                return RecordRun()
            self._through = page.through
            return page.run
        # 3. Take the rest from the tail, or wait. Nothing is awaited between reading the tail and beginning the wait,
        #    so no commit can pass unnoticed.
        run = RecordRun() if self._through == tail.position else self._reading.next_from_tail(self._through)
        self._through = tail.position
        return run or await self._wait()

    async def _wait(self) -> Run:
        """Wait for a commit that may concern this reader. Return its records, or none if they must still be read."""
        tail, selection = self._reading.store.tail, self._reading.selection
        # The tail wakes readers by stream id. A reader that selects by tag, type or prefix would be woken by every
        # commit, so it has a wait of its own, which also brings its records.
        if selection.stream_id is not None or not (selection.tags or selection.types or selection.prefix):
            await tail.wait(selection.stream_id)
            return RecordRun()
        wait = await tail._wait_for_match(selection, self._pass)  # noqa: SLF001 - stores need not know it
        # Other tasks have run since that commit. The store may have lost or deleted its records meanwhile.
        if self._setbacks < len(tail.setbacks) or not tail.covers(self._through):
            return RecordRun()
        self._through = wait.through
        return self._reading.next_among(wait.records, wait.through)

    def _pass(self, position: int) -> None:
        """Move past records that do not match, so that neither their number nor their removal concerns this reader."""
        self._through = position
        self._reading.after = max(self._reading.after, position)


class StreamsInlet:
    """Returns summaries of streams in the order of their ids.

    Args:
        store: the store to read.
        prefix: the start of the ids.
        after: start after this id.
    """

    def __init__(self, store: EventStore, prefix: str, after: str = "") -> None:
        self._store = store
        self._prefix = prefix
        self._after = after

    async def pull(self, limit: int, /) -> list[StreamSummary]:
        """Return the next summaries; see `Inlet.pull`."""
        found = await self._store.streams(prefix=self._prefix, after=self._after, limit=min(limit, PAGE_RECORDS_MAX))
        self._after = found[-1].stream_id if found else self._after
        return found

    async def aclose(self) -> None:
        """Do nothing: this inlet keeps no resources open."""
