"""`PartitionedRun`: the runs of all partitions of one projection in this process. `ProjectionPlaces`: their offsets."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any, cast

import anyio

from calliope.domain.projections.erasures.reports import ErasureReport, erasure_report, save_erasure_report
from calliope.domain.projections.errors import (
    ALREADY_RUNNING,
    ProjectionError,
    ProjectionParkedError,
    ProjectionStoppedError,
)
from calliope.domain.projections.handled import note_list, noted_list
from calliope.domain.projections.offsets import LineageStore, Queueing
from calliope.domain.projections.run import ProjectionRun
from calliope.domain.projections.target import AtLeastOnce
from calliope.domain.projections.waiting import Waiting
from calliope.domain.reacting.leader_election import Turn
from calliope.domain.reacting.partitions import Division, Partition
from calliope.domain.reacting.sharing import run_share
from calliope.domain.reacting.start import first_position
from calliope.domain.reacting.stop import Stop
from calliope.runtime.background_tasks import first_error
from calliope.runtime.waking import wait_forever


def divisible(target: object) -> AtLeastOnce[Any]:
    """Return a target if partitions can share it; otherwise raise a `TypeError` that says why they cannot."""
    if not isinstance(target, AtLeastOnce):
        raise TypeError(
            f"partitions need an AtLeastOnce target, not {type(target).__name__}: a view that is read and rebuilt as a"
            " whole must include the journal up to one position"
        )
    if not isinstance(target.offsets, Queueing):
        raise TypeError(
            f"partitions need JournalOffsets or another offset store with a queue, not {type(target.offsets).__name__}:"
            " otherwise two processes would handle the same events"
        )
    return target


class ProjectionPlaces:
    """The `Places` of a projection.

    Args:
        target: the target of the projection.
        new_run: returns a run of a partition, whether the projection has this number of partitions or not.
    """

    def __init__(self, target: object, new_run: Callable[[Partition], ProjectionRun[Any]]) -> None:
        self._offsets = divisible(target).offsets
        self._new_run = new_run

    def queued(self, partition: Partition) -> AbstractAsyncContextManager[Turn]:
        """See `Places`."""
        return cast(Queueing, self._offsets).queued(partition.name, self._new_run(partition).parts.clock)

    async def position(self, partition: Partition) -> int:
        """See `Places`. A skipped event counts too, because only this partition knows that it is skipped."""
        log = self._new_run(partition).parts.log
        await log.load()
        return max([await self._offsets.load_offset(partition.name), *log.skipped])

    async def level(self, partitions: Sequence[Partition], position: int) -> None:
        """See `Places`."""
        await _catch_up([self._new_run(each) for each in partitions], position, Stop())

    async def hand_over(self, old: Sequence[Partition], new: Sequence[Partition], position: int) -> bool:
        """See `Places`. The new partitions also take over which journal and which erasures the target reflects."""
        offsets, journal = self._offsets, self._new_run(old[0]).parts.journal
        if any([await offsets.load_offset(each.name) != position for each in old]):
            return False
        reports = {each.name: await erasure_report(journal, each.name) or ErasureReport(0) for each in old}
        last = min(reports, key=lambda name: reports[name].progress)
        for partition in new:
            await save_erasure_report(journal, partition.name, reports[last])
            if isinstance(offsets, LineageStore) and (lineage := await offsets.load_lineage(last)):
                await offsets.save_lineage(partition.name, lineage)
            await note_list(journal, partition.name, await noted_list(journal, last))
            await offsets.save_offset(partition.name, position)
        return True


class PartitionedRun[View]:
    """Runs partitions. It has the methods of a `ProjectionRun` that start and end it.

    Args:
        runs: one for each partition.
        division: the number of partitions.
        places: their offsets.

    Attributes:
        is_running: whether it is running.
        begun: is set when the starting position is known and saved.
    """

    def __init__(self, runs: Sequence[ProjectionRun[View]], division: Division, places: ProjectionPlaces) -> None:
        self._runs = runs
        self._division = division
        self._places = places
        self._first = runs[0].parts
        self._stop = Stop()
        self._ended = anyio.Event()
        self.begun = anyio.Event()
        self.is_running = False

    async def run(self) -> None:
        """Run this process' share of the partitions until stopped."""
        await self._work(self._run)

    async def catch_up(self) -> None:
        """Handle the events that are stored now, in all partitions that no other process runs."""
        await self._work(self._catch_up)

    async def stop(self) -> None:
        """Stop after the current events, and return when the run has ended."""
        self._stop.request()
        if self.is_running:
            await self._ended.wait()

    async def wait_for(self, position: int) -> None:
        """Return when all partitions include a position. Raise the first error, without waiting for the others."""

        async def wait(run: ProjectionRun[View]) -> None:
            while True:
                try:
                    return await Waiting(run.parts, run).wait_for(position)
                except ProjectionStoppedError:
                    if self._stop.requested or not self.is_running:  # otherwise another process has taken it over
                        raise

        with first_error():
            async with anyio.create_task_group() as tasks:
                for run in self._runs:
                    tasks.start_soon(wait, run)

    async def _run(self) -> None:
        await self._stop.unless_requested(partial(self._first.outages.through, self._establish))
        self.begun.set()
        await run_share(self._division, self._run_one, self._stop, self._first.outages, self._first.clock)

    async def _catch_up(self) -> None:
        through = partial(self._first.outages.through, ends_outage=False)  # neither call uses the view
        await self._stop.unless_requested(partial(through, self._establish))
        head = await self._stop.unless_requested(partial(through, self._first.journal.head))
        if head is not None:
            await _catch_up(self._runs, head, self._stop)

    async def _establish(self) -> None:
        await self._division.establish(self._places)
        if self._first.after != 0 and not await self._places.position(self._first.partition):
            await first_position(self._first.journal, self._first.start_log, self._first.after)

    async def _run_one(self, partition: Partition, stop: Stop) -> None:
        await self._runs[partition.index].run(stop)

    async def _work(self, work: Callable[[], Awaitable[None]]) -> None:
        if self.is_running:
            raise ProjectionError(self._first.partition.whole, ALREADY_RUNNING)
        self.is_running, self._stop, self._ended = True, Stop(), anyio.Event()
        try:
            await self._first.journal.store.tail.setbacks.restart(work)
        finally:
            self.is_running, self.begun = False, anyio.Event()
            self._ended.set()


async def _catch_up(runs: Sequence[ProjectionRun[Any]], until: int, stop: Stop) -> None:
    """Let partitions catch up at the same time. If one is parked, the others come as far as they can first."""
    errors: list[ProjectionParkedError] = []

    async def pass_stop(run: ProjectionRun[Any]) -> None:
        await stop.unless_requested(wait_forever)
        await run.stop()

    async def catch_up(run: ProjectionRun[Any]) -> None:
        async with anyio.create_task_group() as watch:
            watch.start_soon(pass_stop, run)  # each run has its own request, because it may give up alone
            try:
                await run.catch_up(until, lambda: bool(errors))
            except ProjectionParkedError as error:
                errors.append(error)
            watch.cancel_scope.cancel()

    with first_error():
        async with anyio.create_task_group() as tasks:
            for run in runs:
                tasks.start_soon(catch_up, run)
    if errors:
        raise min(errors, key=lambda error: error.position)
