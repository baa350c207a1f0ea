"""`Batches`: applies records to a view, many in one transaction, and reports where it cannot continue.

A handler that fails is tried again. The events before it in its batch are committed first, so that only the failing one
is repeated; then each pause is longer than the last. If a transaction fails as a whole, it is halved until it contains
only the event that causes the failure.

Invariant: an event is handled only after all events before it. Events are left out only if they were skipped on
    purpose.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from operator import attrgetter
from typing import Any, Generic, TypeVar

import anyio

from calliope.domain.projections.agreed_order import AgreedOrder
from calliope.domain.projections.errors import OffsetMovedError
from calliope.domain.projections.handlers import Handler, Handlers
from calliope.domain.projections.lineage import lineage_at
from calliope.domain.projections.progress import Progress
from calliope.domain.projections.target import AtLeastOnce, Target
from calliope.domain.reacting.leader_election import TurnLostError
from calliope.domain.reacting.outages import Outages
from calliope.domain.reacting.parked import Parked, parked_at
from calliope.domain.reacting.stop import Stop
from calliope.domain.reacting.user_calls import finish
from calliope.events.recorded_event import RecordedEvent
from calliope.flow import Backoff, Clock
from calliope.journal import Journal
from calliope.runtime.tracing import is_recording, span

View = TypeVar("View")

Record = RecordedEvent[Any]


class Patience:
    """How often a handler is tried, and with which pauses.

    Args:
        attempts: how often an event is tried before the projection is parked.
        backoff: the pauses between attempts.
        clock: measures the pauses.
        random: returns numbers from 0 to 1, which spread the pauses.
        stop: ends a pause early, and all further attempts.
        outages: waits while something is unavailable. Such failures do not count.

    Attributes:
        attempts: see above.
        stop: see above.
        outages: see above.
    """

    def __init__(
        self,
        attempts: int,
        backoff: Backoff,
        clock: Clock,
        random: Callable[[], float],
        stop: Stop,
        outages: Outages,
    ) -> None:
        self.attempts = attempts
        self.stop = stop
        self.outages = outages
        self._backoff = backoff
        self._clock = clock
        self._random = random

    async def pause(self, failures: int) -> bool:
        """Wait before the next attempt. Return False if a stop was requested."""
        seconds = self._backoff.pause_seconds(failures, self._random())
        await self.stop.unless_requested(lambda: self._clock.sleep(seconds))
        return not self.stop.requested


class Batches(Generic[View]):
    """Applies the records of one projection to one target.

    Args:
        name: the projection.
        target: the view.
        handlers: the functions that handle the events.
        skipped: the positions of events to skip. It may grow.
        patience: how often and when to try again.
        progress: is updated after each commit.
        lane: is locked while the view changes.
        journal: the journal of the records.
        order: determines which events are handled at the position of a record.

    Attributes:
        offset: the position up to which the view includes the journal.
    """

    def __init__(
        self,
        name: str,
        target: Target[View],
        handlers: Handlers[View],
        skipped: set[int],
        patience: Patience,
        progress: Progress,
        lane: anyio.Lock,
        journal: Journal,
        order: AgreedOrder,
    ) -> None:
        self._name = name
        self._journal = journal
        self._target = target
        self._handlers = handlers
        self._skipped = skipped
        self._patience = patience
        self._progress = progress
        self._lane = lane
        self._order = order
        self._has_lasting_effects = isinstance(target, AtLeastOnce)
        self._handled = 0  # the position up to which handlers had such effects, even if saving the offset failed
        self.offset = 0

    async def load(self) -> None:
        """Read the offset of the target."""
        self.offset = await self._target.offset(self._name)
        self._progress.start_at(self.offset)

    async def take(self, records: Sequence[Record]) -> Parked | None:
        """Apply the records after the offset to the view. Return the event at which this failed, or None.

        Raises:
            OffsetMovedError: another process moved the offset. Call `load` and continue from there.
            UnreadableEventError, CorruptRecordError: see `AgreedOrder.prepare`; nothing was applied.

        After cancellation or a stop, the view is as of the last commit.
        """
        await self._order.prepare(records)
        async with self._lane:
            self._progress.work()
            try:
                return await self._take(self._not_seen(records))
            finally:
                self._progress.rest()

    async def move_to(self, position: int) -> None:
        """Save a higher offset, because the journal has no events for this view up to that position."""
        async with self._lane:
            if position > self.offset:
                lineage = await lineage_at(self._journal, position)
                async with self._target.transaction(self._name, self.offset) as transaction:
                    transaction.reached, transaction.lineage = position, lineage
                    transaction.is_disordered = self._progress.is_disordered
                    transaction.forgotten = self._progress.forgotten
                self._move_to(position)

    async def _take(self, pending: Sequence[Record]) -> Parked | None:
        size_max = len(pending)
        blame: _Blame | None = None
        while pending and not self._patience.stop.requested:
            if blame is not None and blame.record is pending[0]:
                if blame.failures >= self._patience.attempts:
                    return parked_at(blame.event, blame.error, blame.failures, self._patience.outages.hide)
                if not await self._patience.pause(blame.failures):
                    return None
            lot = pending[:size_max] if blame is None else _up_to(blame.record, pending)
            failure = await self._commit(lot)
            pending = self._not_seen(pending)
            if failure is not None and self._patience.outages.is_outage(failure.error):
                await self._wait(failure.error)
            elif failure is not None and failure.record is not None:
                blame = _Blame.after(blame, failure.record, failure.event or failure.record, failure.error)
            elif failure is not None:
                size_max = max(1, len(lot) // 2)
            else:
                self._patience.outages.over()
                blame = None if blame is not None and blame.record not in pending else blame
        return None

    async def _wait(self, error: Exception) -> None:
        """Pause because of an outage."""
        self._progress.wait()
        await self._patience.stop.unless_requested(partial(self._patience.outages.wait, error))
        self._progress.work()

    async def _commit(self, lot: Sequence[Record]) -> "_Failure | None":
        """Handle records in one transaction, but none after a stop. Return the failure, if there was one."""
        at: Record | None = None
        event: Record | None = None
        handle: Handler[View] = self._handlers.call
        if is_recording():  # even an empty span takes longer than most handlers
            handle = self._recorded
        try:
            async with self._target.transaction(self._name, self.offset) as transaction:
                for record in lot:
                    if self._patience.stop.requested:
                        break
                    at, position = record, record.position
                    for event in self._order.at(record) if position > self._handled else ():
                        if not self._skipped or event.position not in self._skipped:
                            result = handle(event, transaction.view)
                            if result is not None:
                                await finish(result)
                    if self._has_lasting_effects:
                        self._handled = max(self._handled, position)
                    if self._order.is_broken_by(record):
                        self._progress.note_disordered()
                    transaction.reached, transaction.last = position, record
                    transaction.is_disordered = self._progress.is_disordered
                    transaction.forgotten = self._progress.forgotten
                at, reached = None, transaction.reached
        except (OffsetMovedError, TurnLostError):
            raise
        except Exception as error:
            await self._look_again()
            return _Failure(error, at or (lot[0] if len(lot) == 1 else None), event if at else None)
        self._move_to(reached)
        return None

    async def _recorded(self, event: Record, view: View) -> None:
        """Handle an event within a span."""
        with span("project", event.metadata, projection=self._name, type=event.type):
            result = self._handlers.call(event, view)
            if result is not None:
                await finish(result)

    async def _look_again(self) -> None:
        """Read the offset again after a failed transaction."""
        with suppress(Exception):  # if the target does not answer, the next transaction will show the error
            await self.load()

    def _move_to(self, offset: int) -> None:
        self.offset = offset
        self._progress.reach(offset)

    def _not_seen(self, records: Sequence[Record]) -> Sequence[Record]:
        return records[bisect_right(records, self.offset, key=attrgetter("position")) :]


@dataclass(frozen=True)
class _Failure:
    """A failed transaction.

    Attributes:
        error: the reason.
        record: the record at whose position it failed; None if that is not known yet.
        event: the event that was handled there; None if it was that of the record.
    """

    error: Exception
    record: Record | None
    event: Record | None


@dataclass(frozen=True)
class _Blame:
    """A record at whose position a handler fails, the handled event, the error, and the number of failures."""

    record: Record
    event: Record
    error: Exception
    failures: int

    @staticmethod
    def after(before: "_Blame | None", record: Record, event: Record, error: Exception) -> "_Blame":
        """Count one more failure, or the first one of another event."""
        return _Blame(
            record, event, error, 1 + (before.failures if before is not None and before.record is record else 0)
        )


def _up_to(record: Record, pending: Sequence[Record]) -> Sequence[Record]:
    """Return the records before `record`, or only `record` if it is the first."""
    ahead = [one is record for one in pending].index(True)
    return pending[: ahead or 1]
