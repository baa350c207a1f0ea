"""Reads pages of records from a journal in JetStream, of one stream or of all.

JetStream finds messages by subject and by its own sequence number, but does not know the numbers of events in their
stream. So the message with a given event number is searched between the first and the last message, guided by the
proportion of the numbers; this takes few requests. A page that continues the previous one needs no search.

The server can select messages by stream and by the beginning of stream ids. Summaries exclude blocks of
messages (`searching/`). All other messages are read and filtered here, a limited number for each page.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import replace

from calliope.errors import CorruptRecordError, EventsRemovedError
from calliope.limits import RESERVED
from calliope.stores.nats.arrivals import Arrivals
from calliope.stores.nats.events import NatsEvents
from calliope.stores.nats.log import Raw
from calliope.stores.nats.message import Message, MessageRows, position_of, sequence_of
from calliope.stores.nats.removed.gaps import block_of
from calliope.stores.nats.searching.backwards import BackwardSearch
from calliope.stores.nats.searching.summaries import NatsSummaries
from calliope.stores.nats.subjects import KINDS, NatsSubjects
from calliope.stores.protocol import Page, StreamKind, StreamSummary
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.rows.event_rows import LAST_NUMBER, LAST_POSITION, PAYLOADS, Row
from calliope.stores.rows.row_pages import PAGE_PAYLOAD_BYTES_MAX, run_of_page
from calliope.stores.run import RecordRun
from calliope.stores.searching import BackwardPage

PLACES_MAX = 4_096
"""The maximum number of streams for which the end of the last page is remembered."""

SCANNED_NUMBERS_MAX = 8
"""How many events may be read and dropped to avoid a search for the start of the page."""

SCAN_MESSAGES_MIN = 1_024

SCAN_MESSAGES_MAX = 2_048
"""The maximum number of messages that one page searches. The page may be empty although there are more records."""


class NatsReader:
    """Reads pages. Used in the store's thread.

    Args:
        log: the events.
        subjects: the subjects of the journal.
        arrivals: knows what was published, and converts messages to rows.
        summaries: the summaries of blocks, if searches may use them.
    """

    def __init__(
        self, log: NatsEvents, subjects: NatsSubjects, arrivals: Arrivals, summaries: NatsSummaries | None = None
    ) -> None:
        self._summaries = summaries
        self._log = log
        self._subjects = subjects
        self._arrivals = arrivals
        self._rows = arrivals.rows
        self._places: dict[str, tuple[int, int]] = {}
        self._setbacks = 0

    async def stream_page(self, stream_id: str, after: int, limit: int, kind: StreamKind | None = None) -> Page:
        """Return records of one stream; see `EventStore.read_stream`."""
        head = self._arrivals.position  # events that arrive while the page is read are not in it
        subject = self._subjects.of_stream(stream_id, kind or "plain")
        page = await self._page(stream_id, subject, after, limit, head)
        if kind is None and not page.run and await self._log.last(subject) is None:
            return await self._page(stream_id, self._subjects.of_stream(stream_id, "replicated"), after, limit, head)
        if kind == "plain" and not page.run and not after and not stream_id.startswith(RESERVED):
            # The reader of a new stream would ask this next, with a call of its own and four requests.
            replicated = await self._log.last_if_any(self._subjects.of_stream(stream_id, "replicated"))
            return Page(page.run, page.through, page.head, is_id_unused=replicated is None)
        return page

    async def _page(self, stream_id: str, subject: str, after: int, limit: int, head: int) -> Page:
        is_next = self._places.get(subject, (0, 0))[0] == after > 0
        begin, known_last = await self._place(subject, after)
        looking = asyncio.ensure_future(self._head()) if is_next else None  # probably needed: the page has a successor
        try:
            rows, complete = list[Row](), True
            if begin:
                rows, complete = await self._rows_after(stream_id, subject, (begin, known_last), after, limit)
            end = await looking if looking is not None else 0
        finally:
            if looking is not None:
                looking.cancel()
        if not rows:
            return Page(RecordRun(), head, head)
        last = rows[-1][LAST_POSITION]
        run = run_of_page(rows, self._rows.reader(stream_id), after, limit)
        self._remember(subject, run.last_sequence_number, sequence_of(run.last_position))
        if complete and run.last_position == last:
            head = max(head, last)
            return Page(run, head, head)
        return Page(run, run.last_position, end if end > run.last_position else await self._head())

    async def all_page(self, selection: Selection, after: int, limit: int) -> Page:
        """Return records of all streams; see `EventStore.read_all`."""
        page = await self._all_page(selection, after, limit)
        if not selection.skip_removed and await self._log.has_removals_now():
            await self._log.starts.check(selection, after)
        return page

    async def backward_page(self, selection: Selection, before: int, limit: int) -> BackwardPage:
        """Return records of all streams, the newest first; see `Store.read_backwards`."""
        subject = await self._filter(selection)
        await self._log.confirm()
        high = min(sequence_of(max(before - 1, 0)), (await self._log.info()).state.last_seq)
        if self._summaries is not None and not selection.is_everything:
            high = await self._summaries.last_possible(selection, high)
        return await BackwardSearch(self._log, self._rows, subject, selection).page(high, before, limit)

    async def _all_page(self, selection: Selection, after: int, limit: int) -> Page:
        head = self._arrivals.position
        begin = sequence_of(after + 1)
        subject = await self._filter(selection)
        is_far = block_of(max(begin, 1)) < block_of(self._arrivals.sequence)
        is_dense = (replace(selection, stream_id=None, kind=None) if selection.stream_id else selection).is_everything
        if self._summaries is not None and is_far and not is_dense:
            begin = await self._summaries.first_possible(selection, begin)
        count = limit + 1 if is_dense else max(limit, SCAN_MESSAGES_MIN)
        while True:
            raw, left = await self._log.read(subject, begin, min(count, SCAN_MESSAGES_MAX))
            chosen = _Chosen(selection, after, limit)
            is_whole = chosen.take(raw, self._rows)
            if not is_whole or not left or chosen.through > after:
                break
            begin = raw[-1].sequence + 1  # the start position was at the end of that message, and damage follows it
        if is_whole and not left:
            head = max(head, chosen.through if raw else 0)
            return Page(RecordRun(chosen.records), max(head, after), head)
        if is_whole and not is_dense and raw[-1].sequence < self._arrivals.sequence:
            chosen.through = position_of(raw[-1].sequence + 1) - 1  # so that the next page starts in the next block
        if subject == self._subjects.events and raw[-1].sequence + left == self._arrivals.sequence:
            return Page(RecordRun(chosen.records), chosen.through, self._arrivals.position)
        return Page(RecordRun(chosen.records), chosen.through, await self._head())

    async def stream(self, stream_id: str, kind: StreamKind | None = None) -> StreamSummary | None:
        """Return the summary of a stream; see `EventStore.stream`."""
        for each in KINDS if kind is None else (kind,):
            raw = await self._log.last(self._subjects.of_stream(stream_id, each))
            if raw is not None:
                return StreamSummary(stream_id, each, raw.checked().body.last)
        return None

    async def _head(self) -> int:
        """Return the highest position on the server."""
        _, position = await self._log.end()
        return max(position, self._arrivals.position)

    async def _filter(self, selection: Selection) -> str:
        stream_id = selection.stream_id
        if stream_id is not None and selection.kind is not None:
            return self._subjects.of_stream(stream_id, selection.kind)
        if stream_id is not None:
            plain, replicated = [self._subjects.of_stream(stream_id, kind) for kind in KINDS]
            if await self._log.last(replicated) is None:
                return plain
            return replicated if await self._log.last(plain) is None else self._subjects.events
        return self._subjects.streams.beginning_with(selection.prefix)

    async def _rows_after(
        self, stream_id: str, subject: str, place: tuple[int, int], after: int, limit: int
    ) -> tuple[list[Row], bool]:
        """Return the rows of a stream after an event number, up to the first damage, and whether these are all."""
        rows: list[Row] = []
        (begin, last), left = place, 1
        if self._log.has_removals and await self._log.may_have_copies():
            # A server that is behind may still have the messages of a deleted stream with this id.
            first = await self._log.next(subject, begin)
            begin, left = (begin, 0) if first is None else (first.sequence, 1)
        while not rows and left:
            raw, left = await self._log.read(subject, begin, limit + SCANNED_NUMBERS_MAX + 1, last)
            try:
                if not self._take(raw, rows, stream_id, after, limit):
                    return rows, False
            except CorruptRecordError:
                if rows:
                    return rows, False
                await self._check_not_removed(stream_id, subject, after)
                raise
            begin = raw[-1].sequence + 1 if raw else begin
        return rows, not left

    async def _check_not_removed(self, stream_id: str, subject: str, after: int) -> None:
        _, kind = self._subjects.stream_in(subject)
        through = await self._log.starts.lacking((await self._log.starts.of(stream_id, kind)).start)
        if through > after:
            raise EventsRemovedError(stream_id, through) from None

    def _take(self, raw: Sequence[Raw], rows: list[Row], stream_id: str, after: int, limit: int) -> bool:
        """Add the rows of messages after an event number; return whether there was room for all."""
        number, byte_count = after, 0
        for each in raw:
            if number >= after + limit or byte_count > PAGE_PAYLOAD_BYTES_MAX:
                return False
            message = each.checked()
            self._check(message, stream_id, number)
            for row in self._rows.rows(message):
                if row[LAST_NUMBER] > number:
                    rows.append(row)
                    byte_count += len(row[PAYLOADS])
            number = max(number, message.body.last)
        return True

    def _check(self, message: Message, stream_id: str, number: int) -> None:
        if message.body.stream_id != stream_id:
            raise CorruptRecordError(
                position_of(message.sequence), f"is of stream {message.body.stream_id!r}, not {stream_id!r}"
            )
        if message.body.first > number + 1:
            raise CorruptRecordError(
                None, f"number {number + 1} is missing before {message.body.first} (stream {stream_id!r})"
            )

    async def _place(self, subject: str, after: int) -> tuple[int, int]:
        """Return the message at which to start reading after an event number, and the last message if known, else 0.

        Return 0 and 0 if no events follow.
        """
        if after <= 0:
            return 1, 0
        if self._setbacks != self._arrivals.setbacks:
            self._setbacks = self._arrivals.setbacks
            self._places.clear()  # the server lost messages, so others may be at these places now
        known = self._places.get(subject)
        low_number, low = known if known is not None and known[0] <= after else (0, 1)
        if after - low_number <= SCANNED_NUMBERS_MAX:
            return low, 0
        raw = await self._log.last(subject)
        if raw is None:
            return 0, 0
        message = raw.checked()
        high_number, high = message.body.first, message.sequence
        if message.body.last <= after:
            return 0, 0
        halve = False
        while high_number > after + 1 and after - low_number > SCANNED_NUMBERS_MAX and high - low > 1:
            share = 0.5 if halve else (after - low_number) / (high_number - low_number)
            middle = min(max(low + 1, low + int((high - low) * share)), high - 1)
            found = await self._log.next(subject, middle)
            if found is None or found.sequence >= high:
                high = middle  # the stream has no message in between
                halve = not halve
                continue
            message = found.checked()
            if message.body.last <= after:
                low_number, low = message.body.last, found.sequence
            else:
                high_number, high = message.body.first, middle
                if message.body.first <= after + 1:
                    return found.sequence, raw.sequence
            halve = not halve
        return (low if high_number > after + 1 else high), raw.sequence

    def _remember(self, subject: str, number: int, sequence: int) -> None:
        if len(self._places) >= PLACES_MAX:
            self._places.clear()
        self._places[subject] = number, sequence


class _Chosen:
    """Collects the records of a page across streams.

    Args:
        selection: which records are wanted.
        after: the page starts after this position.
        limit: the maximum number of records.

    Attributes:
        records: the records.
        through: everything up to this position was searched.
    """

    def __init__(self, selection: Selection, after: int, limit: int) -> None:
        self.records: list[StoredRecord] = []
        self.through = after
        self._selection = selection
        self._after = after
        self._limit = limit

    def take(self, raw: Sequence[Raw], rows: MessageRows) -> bool:
        """Collect the wanted records of messages, up to the first damage; return whether there was room for all.

        Raises:
            CorruptRecordError: the first message is damaged.
        """
        try:
            for each in raw:
                if not self._take(each.checked(), rows):
                    return False
        except CorruptRecordError:
            if self.through > self._after:
                return False
            raise
        return True

    def _take(self, message: Message, rows: MessageRows) -> bool:
        if self._may_hold_some(message):
            reader = rows.reader(message.body.stream_id)
            for row in rows.rows(message):
                if row[LAST_POSITION] > self._after:
                    self.records += self._wanted(reader.records_of_checked(row))
                    if len(self.records) >= self._limit:
                        del self.records[self._limit :]
                        self.through = self.records[-1].position
                        return False
        self.through = max(self.through, message.last_position)
        return True

    def _may_hold_some(self, message: Message) -> bool:
        selection, body = self._selection, message.body
        return body.stream_id.startswith(selection.prefix) and (
            not selection.types or any(name in selection.types for name, _ in body.types)
        )

    def _wanted(self, records: list[StoredRecord]) -> list[StoredRecord]:
        after, matches = self._after, self._selection.matches
        return [record for record in records if record.position > after and matches(record)]
