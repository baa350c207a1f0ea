"""Writes to JetStream: one message at a time for each stream, many streams at once.

Requests for a stream that arrive while its message is on its way share the next message. Each message names the last
message of its stream that the writer knows, and the server rejects it if there is a later one. So writers in any number
of processes number their events together, and nothing is written twice:

1. If no acknowledgement arrives, because a leader died or a connection was lost, the same message is published again
   with the same expectation. If the first one was stored, the server rejects the second.
2. After a rejection, the message that follows the expected one is read. If it contains the twelve bytes of this writer,
   the message was stored. If not, another process was faster: the requests are checked against its events and published
   again.

A request is rejected because of its expected version only if the stream's end was read or written after the request
arrived.

After a setback, another message can have the number that a writer expects. So the end is then read again.
"""

import asyncio
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, count, islice

from calliope.errors import CalliopeError, JournalBusyError, StorageError
from calliope.runtime.setbacks import SetbackError
from calliope.stores.nats.arrivals import Advance, Arrivals
from calliope.stores.nats.claims import Claims, StaleEndError
from calliope.stores.nats.client.errors import MessageTooLargeError, NoAnswerError, after_sending, translated
from calliope.stores.nats.client.thread_calls import Crossing, NatsThread, ThreadCall
from calliope.stores.nats.events import NatsEvents
from calliope.stores.nats.message import WRITING_BYTES, Composition
from calliope.stores.nats.publishing import Publisher, Single
from calliope.stores.nats.replica.notes import together
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.protocol import AppendRequest
from calliope.stores.record import StoredRecord, StreamKind
from calliope.stores.retry import Pauses
from calliope.stores.rows.placing import NEEDS_WRITER, check_may_follow

STREAMS_REMEMBERED_MAX = 65_536
"""The maximum number of streams whose end is remembered; the oldest are forgotten first."""

WRITER_BYTES = 8

BEHIND_SECONDS = 20.0
"""How long a server of a cluster may report an earlier end of a stream before it is believed. A leader that is cut off
checks every ten seconds whether it has heard a majority in the last ten."""


@dataclass(slots=True)
class Pending:
    """A request and the call that waits for it."""

    request: AppendRequest
    call: ThreadCall
    setbacks: int | None = None  # see `Setbacks.known_to_caller`


@dataclass(slots=True)
class End:
    """The end of a stream.

    Attributes:
        sequence: the sequence number of its last message; 0 if there is none.
        version: the sequence number of its last event.
        kind: the kind of the stream. If the id has a stream of each kind, this is the end of the plain one.
    """

    sequence: int
    version: int
    kind: StreamKind = "plain"


@dataclass(slots=True)
class _Tried:
    """A message that was published once, and its requests."""

    composition: Composition
    chosen: list[Pending]


class NatsWriter:
    """Writes requests. Used in the store's thread.

    Args:
        thread: runs the tasks that write.
        publisher: publishes messages.
        crossing: lets callers resume.
        arrivals: publishes stored records to readers.
        log: the events.
        subjects: the subjects of the journal.
        claims: the notes on event ids.
    """

    def __init__(
        self,
        thread: NatsThread,
        publisher: Publisher,
        crossing: Crossing[Advance],
        arrivals: Arrivals,
        log: NatsEvents,
        subjects: NatsSubjects,
        claims: Claims,
    ) -> None:
        self.thread = thread
        self.publisher = publisher
        self.address = publisher.connection.address
        self.crossing = crossing
        self.arrivals = arrivals
        self.log = log
        self.subjects = subjects
        self.claims = claims
        self._lanes: dict[str, _StreamLane] = {}
        self._ready: list[_StreamLane] = []
        self._prefix = secrets.token_bytes(WRITER_BYTES)
        self._writings = count()

    def append(self, request: AppendRequest, call: ThreadCall, setbacks: int | None = None) -> None:
        """Start to write a request. Its caller resumes when the events are stored and published to readers."""
        lane = self._lanes.get(request.stream_id)
        if lane is None:
            if len(self._lanes) >= STREAMS_REMEMBERED_MAX:
                self._forget_oldest()
            lane = self._lanes[request.stream_id] = _StreamLane(self, request.stream_id)
        lane.put(Pending(request, call, setbacks))

    async def append_in_order(self, requests: Sequence[AppendRequest], setbacks: int | None = None) -> bool:
        """Write requests as one atomic batch; see `NatsStore.append_in_order`.

        This bypasses the lanes. They notice its messages as they notice those of another process.
        """
        check = partial(self.arrivals.check_setbacks, self.arrivals.setbacks if setbacks is None else setbacks)
        ends = await together(self.end_of(each.stream_id) for each in requests)
        if any(end.kind != "plain" for end in ends):
            return False
        lacking: list[tuple[str, Composition, int]] = []
        try:
            written = await together(
                self.claims.claim(each.stream_id, str(each.event_id), end.sequence)
                for each, end in zip(requests, ends, strict=True)
            )
            for request, end, records in zip(requests, ends, written, strict=True):
                if records is None:
                    composition = self.new_composition(request.stream_id, end.version)
                    composition.add(request)
                    lacking.append((self.subjects.streams.of(request.stream_id), composition, end.sequence))
                elif [each.type for each in records] != [each.type for each in request.events]:
                    return False  # the id may belong to another write, which only the reply of `append` shows
            if not lacking:
                return True
            if not all(composition.is_one_message for _, composition, _ in lacking):
                return False
            messages = [(subject, each.messages()[0], expected) for subject, each, expected in lacking]
            last = await self.publisher.publish_together(messages, None, check=check)
        except StaleEndError, StorageError:  # a server may refuse a batch, and still accept each of its messages
            return False
        if last is None:
            return False
        for sequence, (_, composition, _) in enumerate(lacking, last - len(lacking) + 1):
            self.arrivals.stored(*composition.stored(sequence)[0])
        await self.arrivals.published(last)
        return True

    async def end_of(self, stream_id: str, *, seems_new: bool = False) -> End:
        """Ask the server where a stream ends. `seems_new` decides only the order of the questions."""
        raw = await (self.log.last_if_any if seems_new else self.log.last)(self.subjects.streams.of(stream_id))
        if raw is not None:
            return End(raw.sequence, raw.checked().body.last)
        if self.log.has_removals:  # up to date, because the leader has just reported that there is no message
            noted = await self.log.starts.of(stream_id)
            if noted.start.deleting:  # the new stream must not inherit snapshots from an interrupted deletion
                await self.log.starts.finish_deletion(noted)
        replicated = await self.log.last_if_any(self.subjects.of_stream(stream_id, "replicated"))
        return End(0, 0) if replicated is None else End(0, replicated.checked().body.last, "replicated")

    def new_composition(self, stream_id: str, version: int) -> Composition:
        """Return an empty composition, with bytes that identify it among all messages."""
        writing = self._prefix + next(self._writings).to_bytes(WRITING_BYTES - WRITER_BYTES, "big")
        return Composition(stream_id, version, writing, self.publisher.connection.sizes.part_bytes_max)

    def write_soon(self, lane: _StreamLane) -> None:
        """At the end of the loop's turn, write what a lane has, together with other lanes."""
        self._ready.append(lane)
        if len(self._ready) == 1:
            self.thread.loop.call_soon(self._write_ready)

    def _write_ready(self) -> None:
        lanes, self._ready = self._ready, []
        fast: list[Single] = []
        for lane in lanes:
            try:
                message = lane.message() if self.publisher.has_room(len(fast) + 1) else None
            except Exception:  # `write` raises it again, where it affects only this stream
                message = None
            if message is None:
                self.thread.spawn(lane.write())
            else:
                fast.append(message)
        if fast:
            self.thread.spawn(self.publisher.publish_once(fast))

    def _forget_oldest(self) -> None:
        oldest = list(islice(self._lanes.items(), STREAMS_REMEMBERED_MAX // 2))
        for stream_id, lane in oldest:
            if not lane.busy:
                del self._lanes[stream_id]


class _StreamLane:
    """Writes the requests for one stream.

    The fast path sends messages of many streams together. It needs three things: the stream's end is known, everything
    fits into one message, and no request has an event id. A separate task writes everything else, and also repeats what
    was not acknowledged immediately.

    Attributes:
        busy: whether a message is on its way.
    """

    __slots__ = ("_arrived", "_confirmed", "_end", "_setbacks", "_stream_id", "_subject", "_tried", "_writer", "busy")

    def __init__(self, writer: NatsWriter, stream_id: str) -> None:
        self._writer = writer
        self._stream_id = stream_id
        self._subject = writer.subjects.streams.of(stream_id)
        self._arrived: list[Pending] = []
        self._tried: _Tried | None = None
        self._end: End | None = None
        self._setbacks = 0  # how many the server had when the end was read
        self._confirmed = False
        self.busy = False

    def put(self, pending: Pending) -> None:
        """Accept a request."""
        self._arrived.append(pending)
        if not self.busy:
            self.busy = True
            self._writer.write_soon(self)

    def message(self) -> Single | None:
        """Return a message with the message that it must follow and a function that gets its sequence number.

        Return None if the fast path is impossible; then call `write`.
        """
        end = self._end
        if end is None or not end.sequence or any(pending.request.event_id is not None for pending in self._arrived):
            return None
        if not (self._writer.log.connection.is_connected and self._writer.arrivals.is_as_after(self._setbacks)):
            return None
        composition, chosen, others = self._composed(self._arrived, end)
        if not chosen or not composition.is_one_message:
            return None
        (message,) = composition.messages()
        if len(message) > self._writer.publisher.connection.sizes.bytes_max:
            return None  # only the other path checks the exact size
        self._arrived = others
        self._tried = _Tried(composition, chosen)
        return self._subject, message, end.sequence, self._acknowledged

    def _acknowledged(self, sequence: int | None) -> None:
        tried = self._tried
        if sequence is None or tried is None:
            self._writer.thread.spawn(self.write())
            return
        self._tried = None
        self._end = End(sequence, tried.composition.version)
        self._take(tried.composition, tried.chosen, sequence)
        if self._arrived:
            self._writer.write_soon(self)
        else:
            self.busy = False

    async def write(self) -> None:
        """Write all waiting requests."""
        try:
            if self._tried is not None:
                tried, self._tried = self._tried, None
                await self._write(tried.chosen, tried.composition)
            while self._arrived:
                batch, self._arrived = self._arrived, []
                await self._write(batch, None)
        finally:
            self.busy = False

    async def _write(self, batch: list[Pending], tried: Composition | None) -> None:
        left = batch
        self._confirmed = False
        pauses = Pauses(self._writer.address.timeout_seconds)
        try:
            if tried is not None and self._end is not None:
                left = await self._finished(tried, left, [], self._end, pauses, was_sent=True)
            while left:
                left = await self._round(left, pauses)
        except Exception as error:
            self._end = None
            for pending in left:
                self._fail(pending, error)

    async def _round(self, left: list[Pending], pauses: Pauses) -> list[Pending]:
        """Write as many requests as fit into one message; return the others."""
        if self._end is None or self._setbacks != self._writer.arrivals.setbacks:
            self._setbacks = self._writer.arrivals.setbacks
            seems_new = left[0].request.expected_version == 0
            self._end, self._confirmed = await self._writer.end_of(self._stream_id, seems_new=seems_new), True
        composition, chosen, others = self._composed(left, self._end)
        if not chosen:
            if not self._confirmed or self._setbacks != self._writer.arrivals.setbacks:
                self._end = None
                return left
            for pending in others:
                await self._refuse(pending, self._end)
            return []
        try:
            finished = await self._claimed(chosen, self._end)
        except StaleEndError:
            self._end = None
            await self._pause(pauses)
            return left
        if finished:
            done = set(map(id, finished))
            return [pending for pending in left if id(pending) not in done]
        if not self._end.sequence and chosen[0].request.starts_after:
            await self._note_start(chosen[0].request.starts_after, pauses)
        return await self._finished(composition, chosen, others, self._end, pauses)

    async def _note_start(self, through: int, pauses: Pauses) -> None:
        """Note that the first events of this new stream are elsewhere."""
        log = self._writer.log
        await log.allow_removals()
        while not await log.starts.advance(
            await log.starts.of(self._stream_id), through, self._writer.arrivals.position
        ):
            await self._pause(pauses)

    async def _finished(
        self,
        composition: Composition,
        chosen: list[Pending],
        others: list[Pending],
        end: End,
        pauses: Pauses,
        *,
        was_sent: bool = False,
    ) -> list[Pending]:
        """Publish a message; return the requests that still must be written."""
        try:
            sequence = await self._published(composition, end, pauses)
        except Exception as error:
            self._end = None
            if was_sent and isinstance(error, NoAnswerError):  # it knows nothing of the attempt on the fast path
                error.was_sent = True
            failure = after_sending(error) if was_sent and isinstance(error, MessageTooLargeError) else error
            for pending in chosen:
                self._fail(pending, failure)
            return others
        if sequence is None:
            self._end = None
            await self._pause(pauses)
            return [*chosen, *others]
        self._end, self._confirmed = End(sequence, composition.version), True
        self._take(composition, chosen, sequence)
        return others

    def _composed(self, left: list[Pending], end: End) -> tuple[Composition, list[Pending], list[Pending]]:
        """Build a message from requests; return it with the requests in it and the others."""
        composition = self._writer.new_composition(self._stream_id, end.version)
        chosen: list[Pending] = []
        others: list[Pending] = []
        named: set[str | None] = set()
        full = False
        for pending in left:
            request = pending.request
            may_follow = request.kind == end.kind == "plain" and request.expected_version in (None, composition.version)
            may_follow = may_follow and pending.setbacks in (None, self._setbacks)
            if request.starts_after and may_follow and not composition.version:
                composition = self._writer.new_composition(self._stream_id, request.starts_after)
            if full or not may_follow or request.event_id in named:
                others.append(pending)
            elif not composition.add(request):
                full = True
                others.append(pending)
            else:
                chosen.append(pending)
                named |= {request.event_id} - {None}
        return composition, chosen, others

    async def _claimed(self, chosen: list[Pending], end: End) -> list[Pending]:
        """Claim the event ids of requests; return the requests that are finished: written before, or failed."""
        named = [(pending, pending.request.event_id) for pending in chosen if pending.request.event_id is not None]
        if not named:
            return []
        claim, stream_id = self._writer.claims.claim, self._stream_id
        claims = [claim(stream_id, event_id, end.sequence) for _, event_id in named]
        finished: list[Pending] = []
        for (pending, _), found in zip(named, await asyncio.gather(*claims, return_exceptions=True), strict=True):
            if isinstance(found, StaleEndError) or not isinstance(found, Exception | list | None):
                raise found
            if isinstance(found, Exception):
                self._fail(pending, found)
                finished.append(pending)
            elif found is not None:
                self._finish(pending, found)
                finished.append(pending)
        return finished

    async def _published(self, composition: Composition, end: End, pauses: Pauses) -> int | None:
        """Publish a message; return its sequence number, or None if another process was faster."""
        writer, messages = self._writer, [(self._subject, message) for message in composition.messages()]
        check = partial(writer.arrivals.check_setbacks, self._setbacks)
        while True:
            try:
                sequence = await writer.publisher.publish(messages, end.sequence, pauses, check=check)
            except SetbackError:
                sequence = None  # an earlier attempt may have survived
            if sequence is not None:
                return sequence
            raw = await writer.log.next(self._subject, end.sequence + 1)
            if raw is not None:
                own = raw.checked().body.writing.startswith(composition.writing)
                return raw.sequence + len(messages) - 1 if own else None
            if self._setbacks != writer.arrivals.setbacks or await self._is_gone(end, pauses):
                return None
            if pauses.over:
                raise NoAnswerError("another message is under way", was_sent=True)
            await pauses.pause()  # this message or another one is being stored

    async def _is_gone(self, end: End, pauses: Pauses) -> bool:
        """Return whether the last message was deleted or lost, so that no other one can follow it.

        A leader that was disconnected from its cluster also reports an earlier end, but not for long.
        """
        last = await self._writer.log.last(self._subject)
        if end.sequence == 0 or (last is not None and last.sequence >= end.sequence):
            return False
        if await self._writer.log.removed.include(end.sequence):
            return True
        return not await self._writer.log.may_have_copies() or pauses.passed > BEHIND_SECONDS

    def _take(self, composition: Composition, chosen: list[Pending], sequence: int) -> None:
        arrivals = self._writer.arrivals
        stored = composition.stored(sequence)
        for number, records in stored:
            arrivals.stored(number, records)
        if len(chosen) == 1 and len(stored) == 1:
            [(_, records)] = stored
            chosen[0].call.result = records
            arrivals.finish_after(sequence, chosen[0].call)
            return
        following = chain.from_iterable([records for _, records in stored])
        for pending in chosen:
            pending.call.result = list(islice(following, len(pending.request.events)))
            arrivals.finish_after(sequence, pending.call)

    async def _refuse(self, pending: Pending, end: End) -> None:
        request = pending.request
        try:
            await self._writer.arrivals.check_setbacks(pending.setbacks, writes=False)  # copies look up ids this way
            if request.event_id is not None and request.kind == "plain":
                records = await self._writer.claims.find(request.stream_id, request.event_id)
                if records is not None:
                    self._finish(pending, records)
                    return
            check_may_follow(request, end.kind if end.version else request.kind, end.version)
            raise ValueError(NEEDS_WRITER)
        except (CalliopeError, NoAnswerError, ValueError) as error:
            self._fail(pending, error)

    async def _pause(self, pauses: Pauses) -> None:
        """Let other processes write first, but not forever."""
        if pauses.over:
            raise JournalBusyError(
                f"other writers kept writing to stream {self._stream_id!r} first; nothing was written"
            )
        await asyncio.sleep(0)

    def _finish(self, pending: Pending, records: list[StoredRecord]) -> None:
        pending.call.result = records
        self._writer.crossing.finish(pending.call)

    def _fail(self, pending: Pending, error: Exception) -> None:
        pending.call.error = translated(error, self._writer.address.shown)
        self._writer.crossing.finish(pending.call)
