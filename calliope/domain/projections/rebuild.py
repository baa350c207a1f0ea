"""`Rebuild`: builds a view again next to the current one, and switches to it."""

import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Generic, TypeVar

from calliope.domain.projections.errors import ForeignViewError, OffsetMovedError, ProjectionError
from calliope.domain.projections.feed import Feed
from calliope.domain.projections.lineage import STALE, lineage_at
from calliope.domain.projections.parts import ProjectionParts
from calliope.domain.projections.progress import Progress
from calliope.domain.projections.rebuild_requests import RebuildRequests
from calliope.domain.projections.target import Erasable, InMemory, Rebuildable, Target, Traceable
from calliope.domain.reacting.leader_election import queued
from calliope.domain.reacting.parked import Parked, in_words
from calliope.domain.reacting.stop import Stop
from calliope.errors import EventsRemovedError

View = TypeVar("View")

UNABLE = (TypeError, ValueError, ProjectionError)
"""The errors of `Rebuildable.rebuilding` if a view cannot be rebuilt next to itself."""

_logger = logging.getLogger(__name__)


class Rebuild(Generic[View]):
    """Rebuilds the view of a projection, in one process at a time.

    Args:
        parts: the projection.
        stop: ends a rebuild early; the old view then stays.
    """

    def __init__(self, parts: ProjectionParts[View], stop: Stop) -> None:
        self._parts = parts
        self._stop = stop

    async def run(self, target: Rebuildable[View]) -> Parked | None:
        """Rebuild the view and switch to it; return the event that prevents this, or None.

        Raises:
            TypeError: the target cannot be rebuilt.
        """
        async with self._turn(target), target.rebuilding(self._parts.name) as rebuilt:
            return await self._fill(target, rebuilt)

    async def run_if_disordered(self, target: Rebuildable[View]) -> Exception | None:
        """Do the same, unless another process has restored the order meanwhile; return what prevents it, or None."""
        parts = self._parts
        async with self._turn(target):
            await parts.recall_order()
            return await self._attempt(target) if parts.progress.is_disordered else None

    async def run_if_requested(self, requests: RebuildRequests, request: int) -> None:
        """Rebuild the view unless another process has done so for this request, and record the outcome."""
        parts, target = self._parts, self._parts.target
        if not isinstance(target, Rebuildable):
            await requests.answer(request, f"{type(target).__name__} cannot be rebuilt next to itself")
            return
        async with self._turn(target):
            await requests.load()
            is_done = requests.answered >= request and not isinstance(target, InMemory)  # each process has its own
            if is_done or self._stop.requested:
                return
            try:
                reason = await self._attempt(target)
            except Exception as error:  # a request from outside must not end the program
                if parts.outages.is_outage(error):
                    raise
                reason = parts.outages.hide(error)
            if reason is not None:
                _logger.error("%s: the requested rebuild failed; the old view stays", parts.log.title, exc_info=reason)
            if not self._stop.requested:
                await requests.answer(request, "" if reason is None else in_words(reason))

    async def run_if_foreign(self) -> Parked | None:
        """Rebuild the view if it does not belong to this journal; return the event that prevents this, or None.

        Raises:
            ForeignViewError: it does not belong to this journal, and the target cannot be rebuilt.
        """
        parts, target = self._parts, self._parts.target
        if await parts.belongs():
            return None
        if not isinstance(target, Rebuildable):
            raise ForeignViewError(parts.name, await self._instruction())
        async with self._turn(target), AsyncExitStack() as stack:
            if await parts.belongs():  # another process has rebuilt it meanwhile
                return None
            try:
                rebuilt = await stack.enter_async_context(target.rebuilding(parts.name))
            except UNABLE as error:
                raise ForeignViewError(parts.name, await self._instruction()) from error
            _logger.warning("%s: the view does not belong to this journal, so it is rebuilt", parts.log.title)
            return await self._fill(target, rebuilt)

    @asynccontextmanager
    async def _turn(self, target: Rebuildable[View]) -> AsyncIterator[None]:
        if isinstance(target, InMemory):  # other processes cannot use it
            yield
            return
        async with queued(self._parts.journal, f"rebuild of {self._parts.name}", self._parts.clock) as turn:
            await self._stop.unless_requested(turn.come)
            yield

    async def _attempt(self, target: Rebuildable[View]) -> Exception | None:
        async with AsyncExitStack() as stack:
            try:
                rebuilt = await stack.enter_async_context(target.rebuilding(self._parts.name))
            except UNABLE as error:
                return error
            if isinstance(target, InMemory) and isinstance(rebuilt, InMemory) and rebuilt.view is target.view:
                return TypeError("`make` returned the view that is in use, where all events would count twice")
            try:
                parked = await self._fill(target, rebuilt)
            except EventsRemovedError as error:
                return error
            return None if parked is None else parked.cause

    async def _fill(self, target: Rebuildable[View], rebuilt: Target[View]) -> Parked | None:
        parts = self._parts
        beside = Progress(parts.name)
        feed = await parts.feed_beside(rebuilt, self._stop, beside)
        is_foreign = not await parts.belongs()
        if is_foreign:
            await self._forget_offset()
        while not self._stop.requested:
            parked = await self._catch_up(feed, await parts.journal.head())
            if parked is not None or self._stop.requested:
                return parked
            async with parts.lane:
                parked = await self._catch_up(feed, await parts.target.offset(parts.name))
                if parked is not None or self._stop.requested:
                    return parked
                if await target.switch(parts.name, rebuilt):
                    has_forgotten = parts.progress.forgotten < beside.forgotten
                    if has_forgotten and isinstance(target, Erasable):
                        await target.erase_deleted()
                    must_claim = is_foreign or has_forgotten or parts.progress.is_disordered or beside.is_disordered
                    parts.progress.is_disordered = beside.is_disordered
                    parts.progress.forgotten = beside.forgotten
                    if must_claim:
                        await self._claim()
                    return None
        return None

    async def _catch_up(self, feed: Feed[View], until: int) -> Parked | None:
        return await self._stop.unless_requested(
            partial(self._parts.outages.through, partial(feed.catch_up, until)),
        )

    async def _forget_offset(self) -> None:
        """Mark the view as one that must be rebuilt, so that this is not forgotten if the rebuild is killed."""
        name, target = self._parts.name, self._parts.target
        async with self._parts.lane, target.transaction(name, await target.offset(name)) as transaction:
            transaction.reached, transaction.lineage = 0, STALE

    async def _claim(self) -> None:
        """Save in the rebuilt view that it belongs to this journal, and whether it has the common order."""
        name, target = self._parts.name, self._parts.target
        if isinstance(target, Traceable):
            offset = await target.offset(name)
            lineage = await lineage_at(self._parts.journal, offset)
            with suppress(OffsetMovedError):  # another process runs the projection, and saves this with its next events
                async with target.transaction(name, offset) as transaction:
                    transaction.lineage, transaction.is_disordered = lineage, self._parts.progress.is_disordered
                    transaction.forgotten = self._parts.progress.forgotten

    async def _instruction(self) -> str:
        parts = self._parts
        return (
            f"has handled events up to position {await parts.target.offset(parts.name)}, but not of this journal, which"
            f" ends at {await parts.journal.head()}: the journal was deleted, restored from a backup, or replaced."
            " Open the journal to which the view belongs; or give the projection a new name and an empty view, and"
            " after=… to start after the events that must not be handled again"
        )
