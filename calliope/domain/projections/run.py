"""`ProjectionRun`: one run of a projection, from its start to its end."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Generic, TypeVar

import anyio

from calliope.domain.projections.errors import OffsetMovedError, ProjectionError, ProjectionParkedError
from calliope.domain.projections.parts import ProjectionParts
from calliope.domain.projections.rebuild import Rebuild
from calliope.domain.projections.rebuild_requests import RebuildRequests
from calliope.domain.projections.reports import Reports
from calliope.domain.projections.target import Exclusive, Rebuildable
from calliope.domain.reacting.leader_election import TurnLostError
from calliope.domain.reacting.outages import Outages
from calliope.domain.reacting.parked import Parked
from calliope.domain.reacting.start import first_position
from calliope.domain.reacting.stop import Stop
from calliope.errors import JournalClosedError, JournalError
from calliope.runtime.background_tasks import single_error

View = TypeVar("View")

REST_FACTOR = 10
"""After restoring the common order, wait this many times as long as that took before doing it again."""

_logger = logging.getLogger(__name__)


class ProjectionRun(Generic[View]):
    """Moves one target along one journal. `Projection` is its public interface.

    Args:
        parts: the parts of the projection.

    Attributes:
        is_running: whether it is running.
        is_leading: whether it is running and no other process has the turn.
        begun: is set when the starting position of the run is known and saved.
    """

    def __init__(self, parts: ProjectionParts[View]) -> None:
        self._parts = parts
        self._reports = Reports(parts)
        self._stop = Stop()
        self._ended = anyio.Event()
        self._resumed = anyio.Event()
        self.begun = anyio.Event()
        self.is_running = False
        self.is_leading = False

    async def run(self) -> None:
        """Run until stopped."""
        self._begin()
        try:
            with single_error():
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(self._keep_order)
                    tasks.start_soon(self._heed_forgotten)
                    tasks.start_soon(self._heed_requests)
                    tasks.start_soon(self._reports.run)
                    while not self._stop.requested:
                        await self._outlast(self._run_in_turn)
                    tasks.cancel_scope.cancel()
            await self._reports.write()
        finally:
            self._end()

    async def stop(self) -> None:
        """Stop after the current event, and return when the run has ended."""
        self._stop.request()
        if self.is_running:
            await self._ended.wait()

    async def catch_up(self) -> None:
        """Handle the events that are stored now."""
        self._begin()
        try:
            head = await self._parts.outages.through(self._parts.journal.head)
            is_done = False
            while not is_done and not self._stop.requested:
                is_done = bool(await self._outlast(partial(self._catch_up_in_turn, head)))
            await self._reports.write()
        finally:
            self._end()

    async def load(self) -> None:
        """Read how far the target includes this journal. A view of another journal includes nothing of it.

        The lane is locked, so that the target cannot advance meanwhile: otherwise the position could go back.
        """
        parts = self._parts
        is_own = await parts.belongs()
        async with parts.lane:
            parts.progress.start_at(await parts.target.offset(parts.name) if is_own else 0)

    async def rebuild(self, target: Rebuildable[View]) -> None:
        """Rebuild the view next to the old one and switch to it."""
        await self._check(await Rebuild(self._parts, Stop()).run(target))
        await self._use_rebuilt()
        await self._reports.write()

    def resume(self) -> None:
        """Try the event again at which the projection is parked."""
        if self._parts.progress.parked is None:
            raise ProjectionError(self._parts.name, "is not parked")
        self._go_on()

    def note_decision(self, position: int) -> None:
        """Continue immediately if the projection is parked at a position for which there is a decision."""
        parked = self._parts.progress.parked
        if parked is not None and parked.position == position:
            self._go_on()

    async def _use_rebuilt(self) -> None:
        await self.load()
        progress = self._parts.progress
        if progress.parked is not None and progress.parked.position <= progress.seen:
            self._go_on()

    def _go_on(self) -> None:
        self._parts.progress.begin()
        self._resumed.set()

    def _begin(self) -> None:
        if self.is_running:
            raise ProjectionError(self._parts.name, "is already running")
        self.is_running = True
        self._parts.progress.start_at(0)  # until the offset of the target is known
        self._stop, self._ended = Stop(), anyio.Event()

    def _end(self) -> None:
        self.is_running = self.is_leading = False
        self._parts.progress.stop()
        self._ended.set()
        self.begun = anyio.Event()

    async def _outlast(self, work: Callable[[], Awaitable[bool | None]]) -> bool | None:
        """Do some work. Return None if it must be repeated after an outage or because another process was faster."""
        try:
            return await work()
        except (OffsetMovedError, TurnLostError) as error:
            _logger.info("%s", error)
        except ProjectionError:
            raise
        except Exception as error:
            self._parts.progress.wait()
            await self._stop.unless_requested(partial(self._parts.outages.wait, error))
        return None

    @asynccontextmanager
    async def _turn(self, is_needless: Callable[[], Awaitable[bool]] | None = None) -> AsyncIterator[None]:
        """Wait until no other process runs the projection, if that would be harmful. `is_leading` tells the result."""
        parts = self._parts
        if not isinstance(parts.target, Exclusive):
            self.is_leading = True
            yield
            return
        async with parts.target.queued(parts.name, parts.clock) as turn:
            self.is_leading = turn is None
            if turn is not None:
                parts.progress.wait()
                self.is_leading = bool(await self._stop.unless_requested(partial(turn.come, is_needless)))
            yield

    async def _run_in_turn(self) -> None:
        async with self._turn(self._begin_without_turn):
            while not self._stop.requested:
                parked = await self._run_until_parked()
                if parked is not None and not self._stop.requested:
                    await self._stand_still(parked)

    async def _begin_without_turn(self) -> bool:
        """Save the starting position while another process has the turn; return False: the turn is still needed."""
        parts = self._parts
        if not self.begun.is_set() and parts.after == "now":
            if await parts.target.offset(parts.name) == 0:
                await first_position(parts.journal, parts.log, parts.after)
            self.begun.set()
        return False

    async def _heed_forgotten(self) -> None:
        """Have the view rebuilt whenever a person is forgotten."""
        with suppress(JournalClosedError):  # the run itself raises this error, once
            while not await self._outlast(self._parts.heed_forgotten):
                pass

    async def _heed_requests(self) -> None:
        """Rebuild the view whenever a process asks for it."""
        parts = self._parts
        requests = RebuildRequests(parts.journal, parts.name)
        name = f"the wait for rebuilds of {parts.log.title}"
        outages = Outages(name, is_outage=parts.outages.is_outage, hide=parts.outages.hide)
        try:
            await outages.through(requests.load)
            done = requests.answered
            while True:
                request = await outages.through(partial(requests.wait_for_request, done))
                with suppress(OffsetMovedError, TurnLostError):  # another process was faster, so look again
                    await outages.through(partial(Rebuild(parts, self._stop).run_if_requested, requests, request))
                    await outages.through(self._use_rebuilt)
                    done = request
        except JournalClosedError:
            return  # the run itself raises this error, once
        except JournalError as error:
            _logger.warning("%s does not answer requests to rebuild its view: %s", parts.log.title, error)

    async def _keep_order(self) -> None:
        """Restore the common order whenever it is lost, but spend only a small part of the time on it."""
        parts = self._parts
        can_restore: bool | None = True
        while can_restore is not False:
            await parts.progress.wait_until_disordered()
            began = parts.clock.now()
            can_restore = await self._outlast(self._restore_order)
            await parts.clock.sleep(REST_FACTOR * (parts.clock.now() - began))

    async def _restore_order(self) -> bool:
        """Rebuild a view that has handled concurrent events in the order of arrival; return False if it cannot be."""
        parts = self._parts
        if not parts.progress.is_disordered:
            return True
        if not isinstance(parts.target, Rebuildable):
            return False
        reason = await Rebuild(parts, self._stop).run_if_disordered(parts.target)
        await self.load()
        if reason is not None:
            message = "%s: the view keeps events out of order, or data of forgotten people, because rebuild() fails"
            _logger.warning(message, parts.log.title, exc_info=reason)
        return reason is None

    async def _run_until_parked(self) -> Parked | None:
        """Handle the stored events, then new ones; return the event that cannot be handled, or None."""
        parts = self._parts
        parts.progress.begin()
        parked = await Rebuild(parts, self._stop).run_if_foreign()
        if parked is not None or self._stop.requested:
            self.begun.set()
            return parked
        feed = await parts.feed(self._stop)
        self.begun.set()
        parked = await feed.catch_up(await parts.journal.head())
        if parked is not None or self._stop.requested:
            return parked
        parts.outages.over()
        await self._note_recovered()
        parts.progress.go_live()
        return await feed.follow()

    async def _catch_up_in_turn(self, head: int) -> bool:
        """Handle the events that are stored up to a position; return True when that is done."""
        parts = self._parts
        async with self._turn(partial(self.has_seen, head)):
            if not self.is_leading:
                return True
            await self._check(await Rebuild(parts, self._stop).run_if_foreign())
            feed = await parts.feed(self._stop)
            await self._check(await feed.catch_up(head))
            await self._note_recovered()
            await self._restore_order()
        return True

    async def has_seen(self, position: int) -> bool:
        """Return whether the view includes all its events up to a position."""
        offset = await self._parts.target.offset(self._parts.name)
        return offset >= position or not await self._parts.selection.has_any(offset, position)

    async def _note_recovered(self) -> None:
        """Record that parked events were handled."""
        for position in list(self._parts.log.parked):
            if position <= self._parts.progress.seen:
                await self._parts.log.recover(position)

    async def _stand_still(self, parked: Parked) -> None:
        """Wait for the decision to continue, made here or in another process."""
        log = self._parts.log
        await log.park(parked)
        self._resumed = anyio.Event()
        self._parts.progress.park(parked)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._resume_when_decided, parked.position)
            await self._stop.unless_requested(self._resumed.wait)
            tasks.cancel_scope.cancel()

    async def _resume_when_decided(self, position: int) -> None:
        await self._parts.outages.through(partial(self._parts.log.wait_for_decision, position))
        self.note_decision(position)

    async def _check(self, parked: Parked | None) -> None:
        if parked is not None:
            await self._parts.log.park(parked)
            raise ProjectionParkedError.at(self._parts.name, parked) from parked.cause
