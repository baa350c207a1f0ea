"""`Arrivals`: publishes stored records to readers, in the order in which the server stored them.

Acknowledgements contain the sequence numbers of this process's own messages. A gap between them means that another
process has written. Its messages are read and published first; only then does the local caller resume. While this
process writes nothing, it looks for messages of others: after a notification from them, after each reconnection, and
regularly in case a notification was lost. A notification only says that there is something new; the messages are always
read from the journal. So nothing is missed or published twice.

A server that lost power may have lost its last messages, and reuses their sequence numbers. So after a new connection
nothing is published before this was checked (`history.py`). If messages were lost, publication goes back too.

Invariant: records are published in the order of their sequence numbers, each once. If some are skipped, the `Advance`
    says so.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

from calliope.errors import CalliopeError, CorruptJournalError, StorageError
from calliope.runtime.setbacks import REFUSED, REMEDY, SetbackError
from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.nats.client.thread_calls import Crossing, NatsThread, ThreadCall
from calliope.stores.nats.events import NatsEvents
from calliope.stores.nats.history import NatsHistory
from calliope.stores.nats.log import Raw
from calliope.stores.nats.mark import NatsMark
from calliope.stores.nats.message import MessageRows, position_of, sequence_of
from calliope.stores.nats.subjects import NatsSubjects
from calliope.stores.record import StoredRecord

_logger = logging.getLogger(__name__)

FOREIGN_MESSAGES_MAX = 1_024
"""How many messages of other processes are read into the tail at once; beyond that, readers read pages."""

LOOK_SECONDS = 1.0
"""How often to look for new messages without a notification."""


@dataclass(slots=True)
class Advance:
    """What became visible.

    Attributes:
        records: new consecutive records, in order.
        jumped_to: if set, the position before `records`; the records up to it were not read.
        is_setback: whether the server has lost everything above `jumped_to`.
    """

    records: list[StoredRecord]
    jumped_to: int | None = None
    is_setback: bool = False


class Reading(Protocol):
    """Whether a reader waits for records."""

    @property
    def awaited(self) -> bool: ...  # noqa: D102 - see above


class Arrivals:
    """Publishes stored records. Used in the store's thread, except for `reading`, which belongs to the event loop.

    Args:
        thread: runs the tasks that look for messages of other processes.
        crossing: takes what became visible to the event loop.
        log: the events.
        subjects: the subjects of the journal.
        reading: tells whether a reader waits.
        say: notifies other processes that there is something new.
        mark: detects losses that have spared the notes.

    Attributes:
        mark: as given.
        rows: converts messages to records.
        sequence: the sequence number of the last published message.
        position: the position of the last published event.
        setbacks: how often the server has lost messages.
    """

    def __init__(
        self,
        thread: NatsThread,
        crossing: Crossing[Advance],
        log: NatsEvents,
        subjects: NatsSubjects,
        reading: Reading,
        say: Callable[[], None],
        mark: NatsMark,
    ) -> None:
        self.mark = mark
        self.rows = MessageRows()
        self.sequence = 0
        self.position = 0
        self.setbacks = 0
        self._history = NatsHistory(log, self.rows)
        self._compared = 0  # the number of the connection that was checked for lost messages; 0: none
        self._last_compared = 0  # the last message that was published at that check
        self._failure: Exception | None = None  # of the last comparison
        self._comparing = asyncio.Lock()
        self._reading = reading
        self._say = say
        self._thread = thread
        self._crossing = crossing
        self._log = log
        self._subjects = subjects
        self._arrived: dict[int, list[StoredRecord]] = {}  # stored but not published, by sequence number
        self._waiting: list[
            tuple[int, ThreadCall]
        ] = []  # callers in the event loop, each with the message that it waits for
        self._awaiting: list[tuple[int, asyncio.Future[None]]] = []  # the same for tasks of this thread
        self._advancing = False  # whether `_advance` is scheduled
        self._filling = False  # whether a task reads the messages that precede those in `_arrived`
        self._looking = False  # whether a task looks for new messages
        self._look_again = False  # whether that task must look once more, because its answer may be outdated

    def begin(self, sequence: int, position: int) -> None:
        """Start after the last message that existed when the journal was opened, and after its last event."""
        self.sequence, self.position = sequence, position
        self._compared = self._log.connection.number
        self._thread.spawn(self._look_regularly())

    def stored(self, sequence: int, records: list[StoredRecord]) -> None:
        """Accept a message that this process has written."""
        if sequence <= self._last_compared:  # the stream was restored, or only the acknowledgement is late
            self._require_comparison()
        elif sequence > self.sequence:
            self._arrived[sequence] = records
            self._advance_soon()

    def finish_after(self, sequence: int, call: ThreadCall) -> None:
        """Let a caller resume when everything up to a message is published."""
        if sequence <= self.sequence and not self._is_unsure:
            self._crossing.finish(call)
        else:
            self._waiting.append((sequence, call))
            self._advance_soon()

    async def published(self, sequence: int) -> None:
        """Return when everything up to a message is published or is being published, or at a setback."""
        if sequence > self.sequence:
            turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._awaiting.append((sequence, turn))
            self._advance_soon()
            self.look()  # another process may have written it
            await turn

    async def learn_of(self, position: int) -> None:
        """Look for new messages if a reader has seen a position that is not published yet.

        Otherwise the server could lose that position unnoticed, and the reader would miss the new events that reuse it.
        """
        if sequence_of(position) > self.sequence:
            await self._look_once()

    def is_as_after(self, setbacks: int) -> bool:
        """Return whether the server is known to have had exactly so many setbacks, and may be written."""
        return setbacks == self.setbacks and self._is_checked and self.mark.is_clear

    async def make_sure(self) -> None:
        """Return when a new connection was checked for lost messages, or raise the error of that check."""
        while not self._is_checked:
            earlier = self._failure
            async with self._comparing:
                if self._failure is not None and self._failure is not earlier:
                    raise self._failure  # otherwise each waiting caller would take the whole time again
                if not self._is_checked:
                    await self._compare()

    async def check_setbacks(self, known: int | None, *, writes: bool = True) -> None:
        """Raise `SetbackError` if the server has had more setbacks than a writer knows.

        Raises:
            CorruptJournalError: it has lost events but not their notes, and the caller `writes`.
            StorageError: it cannot be checked now.
        """
        try:
            await self.make_sure()
            if writes:
                await self.mark.check_writable()
        except NoAnswerError as error:  # its `was_sent` is not about the caller's message
            raise StorageError(f"cannot check the server for lost events: {error}") from error
        if known not in (None, self.setbacks):
            raise SetbackError(REFUSED)

    def look(self) -> None:
        """Look for messages of other processes."""
        if self._looking:
            self._look_again = True
        else:
            self._looking = True
            self._thread.spawn(self._look())

    @property
    def _is_unsure(self) -> bool:
        """Whether the server may have lost messages: there is a new connection, or a sign of a restore."""
        return self._compared != self._log.connection.number

    @property
    def _is_checked(self) -> bool:
        """Whether writers may rely on `setbacks`. Unlike publication, they wait after a failed comparison too."""
        return self._failure is None and not self._is_unsure

    @property
    def _source(self) -> tuple[int, int]:
        """If this changes during a wait, a message that was known before it may be lost."""
        return self._log.connection.number, self.setbacks

    def _require_comparison(self) -> None:
        """Stop publishing until the server was checked for lost messages again, as after a new connection."""
        self._compared = 0  # no connection has this number

    def _advance_soon(self) -> None:
        if not self._advancing:
            self._advancing = True
            self._thread.loop.call_soon(self._advance)

    def _advance(self) -> None:
        self._advancing = False
        if self._arrived:
            self._say()
        self._publish()
        if self._is_unsure:
            self.look()
        elif self._arrived and not self._filling:
            self._filling = True
            self._thread.spawn(self._fill())

    def _publish(self) -> None:
        """Publish the messages that directly follow the last published one."""
        if self._is_unsure:
            return  # publication continues after the comparison with the server
        records: list[StoredRecord] = []
        while (following := self._arrived.pop(self.sequence + 1, None)) is not None:
            self.sequence += 1
            self._history.add(self.sequence, following)
            records += following
        if records:
            self.position = records[-1].position
            self._crossing.tell(Advance(records))
        self._wake()

    def _jump(self, sequence: int) -> None:
        """Continue after a message without having read the ones before it."""
        if sequence > self.sequence and not self._is_unsure:
            self.sequence, self.position = sequence, position_of(sequence + 1) - 1
            self._arrived = {each: records for each, records in self._arrived.items() if each > sequence}
            self._crossing.tell(Advance([], jumped_to=self.position))
            self._wake()

    def _go_back(self, sequence: int, position: int) -> None:
        """Continue after an earlier message, because the server has lost those that followed it."""
        _logger.warning(
            "%s has lost the acknowledged messages %d to %d, as after a power failure; new messages reuse their numbers"
            " and positions. %s",
            self._log.connection.address.shown,
            sequence + 1,
            max([self.sequence, *self._arrived]),
            REMEDY,
        )
        self.setbacks += 1
        self.mark.note_setback()
        self.sequence, self.position = sequence, position
        self._arrived = {}
        self._log.removed.forget()
        self._crossing.tell(Advance([], jumped_to=self.position, is_setback=True))
        waiting, self._waiting = self._waiting, []
        for _, call in waiting:
            self._crossing.finish(call)
        awaiting, self._awaiting = self._awaiting, []
        for _, turn in awaiting:
            if not turn.done():
                turn.set_result(None)

    def _wake(self) -> None:
        if self._waiting:
            for sequence, call in self._waiting:
                if sequence <= self.sequence:
                    self._crossing.finish(call)
            self._waiting = [(sequence, call) for sequence, call in self._waiting if sequence > self.sequence]
        if self._awaiting:
            awaiting, self._awaiting = self._awaiting, []
            for sequence, turn in awaiting:
                if sequence > self.sequence:
                    self._awaiting.append((sequence, turn))
                elif not turn.done():
                    turn.set_result(None)

    async def _fill(self) -> None:
        """Read the messages of other processes that precede our own."""
        try:
            while self._arrived and not self._is_unsure:
                first = min(self._arrived)
                await self._read_through(first - 1)
                self._publish()
        finally:
            self._filling = False

    async def _read_through(self, sequence: int) -> None:
        """Publish everything up to a message, or skip it if it is too much or no reader waits."""
        missing, source = sequence - self.sequence, self._source
        if missing <= 0:
            return
        if missing <= FOREIGN_MESSAGES_MAX and self._reading.awaited:
            with suppress(Exception):  # readers report damage, or read again; callers must not wait here forever
                await self._read(sequence)
        if source == self._source:
            self._jump(sequence)

    async def _read(self, sequence: int) -> None:
        while self.sequence < sequence:
            raw, _ = await self._log.read(self._subjects.events, self.sequence + 1, sequence - self.sequence)
            if not raw:
                return
            for each in raw:
                if each.sequence > self.sequence:
                    self._arrived[each.sequence] = self.rows.records(each.checked())
            self._publish()
            if self.sequence < raw[-1].sequence:
                return  # some messages are missing

    async def _look(self) -> None:
        try:
            while True:
                self._look_again = False
                await self._look_once()
                if not self._look_again:
                    return
        finally:
            self._looking = False

    async def _look_once(self) -> None:
        try:
            if is_compared := self._is_unsure:
                async with self._comparing:
                    await self._compare()
            source = self._source
            last, is_changed = await self._history.last_and_is_changed()
            if is_changed and not is_compared:  # a removed last message looks the same each time
                self._require_comparison()
            if self._is_unsure or source != self._source:
                self._look_again = True
            elif last is not None and last.sequence > self.sequence:
                self._history.note(last)
                await self._take(last)
        except CorruptJournalError:
            with suppress(CalliopeError, NoAnswerError):
                self._jump((await self._log.info()).state.last_seq)  # so that live readers find the damage
        except Exception:  # the next read or write raises the same error
            return
        self._publish()

    async def _compare(self) -> int:
        """Go back if the server has lost messages; return the number of its last message. Hold `_comparing`."""
        try:
            for sequence, records in self._arrived.items():  # acknowledged, so their loss counts too
                self._history.add(sequence, records)
            last, stayed = await self._history.compare(max([self.sequence, *self._arrived]))
            if stayed is not None:
                stayed = min(stayed, self.sequence)
                self._go_back(stayed, await self._last_position_of(stayed))
        except Exception as error:  # publication continues, because callers with stored messages wait for it
            self._compared, self._failure = self._log.connection.number, error
            raise
        finally:
            self._advance_soon()
        self._compared, self._failure = self._history.connection_number, None
        self._last_compared = self.sequence
        return last

    async def _last_position_of(self, sequence: int) -> int:
        """Return where a message ends. Views save the head, so it must be the one that other processes find."""
        if not sequence:
            return 0
        with suppress(CalliopeError, NoAnswerError):  # the setback must be announced in any case
            if (raw := await self._log.at(sequence)) is not None:
                return raw.checked().last_position
        return position_of(sequence + 1) - 1

    async def _take(self, last: Raw) -> None:
        records, source = self._records_of(last), self._source
        await self._read_through(last.sequence - 1)
        if source == self._source and last.sequence == self.sequence + 1:
            self._arrived.setdefault(last.sequence, records)

    def _records_of(self, raw: Raw) -> list[StoredRecord]:
        try:
            return self.rows.records(raw.checked())
        except Exception:
            self._jump(raw.sequence)
            raise

    async def _look_regularly(self) -> None:
        """Look for messages of other processes, and for lost messages, again and again."""
        while True:
            with suppress(CalliopeError, NoAnswerError):  # the next read or write raises the same error
                async with self._comparing:
                    if await self._compare() > self.sequence:
                        self.look()
            await asyncio.sleep(LOOK_SECONDS)
