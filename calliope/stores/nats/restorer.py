"""`NatsRestorer`: publishes the messages of another journal again, each with the sequence number that it had there.

A client cannot choose a sequence number. So each removed message is replaced by an empty one, a *filler*, that is
noted as removed and then purged. Atomic batches make the numbers certain: a batch is stored only directly after the
expected message. As in `writer.py`, the notes on event ids and on removed beginnings come before their messages.
"""

import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import groupby

from calliope.errors import StorageError
from calliope.stores.nats.claims import Claims
from calliope.stores.nats.events import NatsEvents
from calliope.stores.nats.message import MESSAGE_EVENTS_MAX, WRITING_BYTES, Composition, sequence_of
from calliope.stores.nats.publishing import BATCH_MESSAGES_MAX, Publisher
from calliope.stores.nats.replica.notes import together
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.record import StoredRecord
from calliope.stores.restoring import fits_step
from calliope.stores.rows.restoring import KeptRequest, check_kept, request_of

_FILLERS_ID = "calliope:filler"


@dataclass(slots=True)
class _Message:
    """One message.

    Attributes:
        sequence: its sequence number.
        follows: that of the previous message of its stream, or 0.
        stream_id: its stream.
        composition: its content.
        continues: whether it continues the request of the previous message.
    """

    sequence: int
    follows: int
    stream_id: str
    composition: Composition
    continues: bool


@dataclass(slots=True)
class _Plan:
    """Everything that one call publishes.

    Attributes:
        ends: for each stream, the sequence number of its last message so far.
        messages: the messages, in order.
        claims: the arguments of `Claims.claim` for each event id.
        starts: for each stream without its first events: its id, and the number and position of the last of them.
    """

    ends: dict[str, int]
    messages: list[_Message] = field(default_factory=list)
    claims: list[tuple[str, str, int]] = field(default_factory=list)
    starts: list[tuple[str, int, int]] = field(default_factory=list)

    def add(self, request: KeptRequest) -> None:
        first = request.records[0]
        stream_id, event_id = first.stream_id, first.attributes.event_id
        follows = self.ends[stream_id]
        if not follows and first.sequence_number > 1:
            self.starts.append((stream_id, first.sequence_number - 1, request.start))
        if event_id is not None:
            shares_message = first.position % MESSAGE_EVENTS_MAX
            self.claims.append((stream_id, event_id, self.messages[-1].follows if shares_message else follows))
        for sequence, grouped in groupby(request.records, lambda record: sequence_of(record.position)):
            records = list(grouped)
            continues = records[0] is not first
            if sequence != self.ends[stream_id]:
                composition = Composition(stream_id, records[0].sequence_number - 1, secrets.token_bytes(WRITING_BYTES))
                self.messages.append(_Message(sequence, self.ends[stream_id], stream_id, composition, continues))
                self.ends[stream_id] = sequence
            self.messages[-1].composition.add_stored(request_of(records), continues=continues)


class NatsRestorer:
    """Does the work of `Store.restore`. Used in the store's thread."""

    def __init__(self, publisher: Publisher, events: NatsEvents, subjects: NatsSubjects, claims: Claims) -> None:
        self._publisher = publisher
        self._events = events
        self._subjects = subjects
        self._claims = claims
        self._fillers = subjects.streams.of(_FILLERS_ID)

    async def restore(self, requests: Sequence[KeptRequest]) -> int:
        """Publish whole messages; return the sequence number of the last one, or 0 without requests."""
        await self._purge_fillers()  # a killed process may have left some
        if not requests:
            return 0
        _check_positions([record for request in requests for record in request.records])
        stream_ids = list({request.records[0].stream_id for request in requests})
        lasts = await together([self._events.last(self._subjects.streams.of(each)) for each in stream_ids])
        found = {stream_id: last for stream_id, last in zip(stream_ids, lasts, strict=True) if last is not None}
        used = (await self._events.info()).state.last_seq
        head = (used + 1) * MESSAGE_EVENTS_MAX - 1
        check_kept(requests, head, lambda stream_id: found[stream_id].checked().body.last if stream_id in found else 0)
        plan = _Plan(dict.fromkeys(stream_ids, 0) | {stream_id: last.sequence for stream_id, last in found.items()})
        for request in requests:
            plan.add(request)
        if plan.starts or plan.messages[-1].sequence > used + len(plan.messages):
            await self._events.allow_removals()
        await together([self._note_start(*start) for start in plan.starts])
        await together([self._claims.claim(*claim) for claim in plan.claims])
        await self._publish(plan.messages, used)
        await self._purge_fillers()
        return plan.messages[-1].sequence

    async def _publish(self, messages: Sequence[_Message], used: int) -> None:
        batch: list[tuple[str, bytes, int | None]] = []
        fillers: list[int] = []
        stream_ids: set[str] = set()

        async def send() -> None:
            await self._events.removed.add(fillers)
            if await self._publisher.publish_together(batch, None, after=used - len(batch)) != used:
                raise StorageError(
                    f"{self._events.connection.address.shown} did not store message {used} in its place: the"
                    " connection was lost, or another program writes to the journal"
                )
            for each in (batch, fillers, stream_ids):
                each.clear()

        for message in messages:
            while used < message.sequence:
                # Half of a batch stays free for the further messages of a large request, which must not be divided.
                if len(batch) >= (BATCH_MESSAGES_MAX if message.continues else BATCH_MESSAGES_MAX // 2):
                    await send()
                used += 1
                if used < message.sequence:
                    batch.append((self._fillers, b"", None))
                    fillers.append(used)
            # Readers use the expectation to notice a lost message. A batch may have only one for each subject.
            follows = None if message.stream_id in stream_ids else message.follows
            (data,) = message.composition.messages()
            batch.append((self._subjects.streams.of(message.stream_id), data, follows))
            stream_ids.add(message.stream_id)
        await send()

    async def _note_start(self, stream_id: str, through: int, position: int) -> None:
        starts = self._events.starts
        while not await starts.advance(await starts.of(stream_id), through, position):
            pass  # a repeated message was stored the first time

    async def _purge_fillers(self) -> None:
        if await self._events.has_removals_now():
            await self._events.purge(self._fillers, doing="to leave out removed events")


def _check_positions(records: Sequence[StoredRecord]) -> None:
    for before, record in zip([None, *records], records, strict=False):
        if not fits_step(MESSAGE_EVENTS_MAX, before, record):
            raise ValueError(
                f"a journal on NATS cannot have position {record.position}: each message begins at a multiple of"
                f" {MESSAGE_EVENTS_MAX} and belongs to one stream; nothing was written"
            )
