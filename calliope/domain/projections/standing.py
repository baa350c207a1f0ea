"""`Standing`: where a projection stands, across all its partitions: its state, its lag, and its parked events."""

from collections.abc import Sequence
from dataclasses import replace

from calliope.domain.projections.errors import ProjectionError
from calliope.domain.projections.progress import ProjectionState, ProjectionStatus
from calliope.domain.projections.reports import Disorder, disorder_of, reported_disorder
from calliope.domain.projections.run import ProjectionRun
from calliope.domain.projections.target import can_rebuild
from calliope.domain.reacting.moves.reporting import Progress
from calliope.errors import EventsRemovedError

_STATES = [ProjectionState(name) for name in ("parked", "outdated", "running", "waiting", "idle", "stopped")]
"""If partitions are in different states, the first of these is that of the projection."""


class Standing[View]:
    """Reads how far the runs of a projection have come. It changes nothing.

    Args:
        runs: one for each partition.
    """

    def __init__(self, runs: Sequence[ProjectionRun[View]]) -> None:
        self._runs, self._first = runs, runs[0].parts
        self._name = self._first.partition.whole

    async def status(self, *, is_running: bool) -> ProjectionStatus:
        """See `Projection.status`. `is_running` says whether this process runs the projection."""
        if not is_running:
            await self._first.division.check()
        states, parked = set[ProjectionState](), None
        for run in self._runs:
            progress, found = run.parts.view.progress, run.parts.view.progress.parked
            if (
                not run.is_running
                or progress.state is ProjectionState.OUTDATED
                or (len(self._runs) > 1 and not run.is_leading)
            ):
                found = await run.parked()
            states.add(progress.state)
            if found is not None and (parked is None or found.position < parked.position):
                parked = replace(found, follower=found.follower and f"projection:{self._name}")
        if is_running and len(self._runs) > 1:  # it may have no partition at the moment
            states = states - {ProjectionState.STOPPED} or {ProjectionState.WAITING}
        state = ProjectionState.PARKED if parked else min(states, key=_STATES.index)
        # A partition's offset may stay before the events of other partitions, which is no lag.
        offsets, head = {run: run.parts.view.progress.seen for run in self._runs}, await self._first.journal.head()
        behind = [seen for run, seen in offsets.items() if seen < head and await self._has_any(run, seen, head)]
        seen = min(behind, default=max(offsets.values()))
        lag = head - seen if behind else 0
        disorder = max([await self._disorder_of(run) for run in self._runs])
        promises_order = (
            can_rebuild(self._first.view.target) or self._first.handlers.clear is not None
        )  # as in `wait_for`
        if disorder and promises_order and state is ProjectionState.IDLE:
            state = ProjectionState.DISORDERED
        return ProjectionStatus(state, seen, head, lag, parked, disorder.reason)

    async def parked_at(self, position: int) -> list[ProjectionRun[View]]:
        """Return the runs that are parked at a position, in any process. A damaged event parks all partitions."""
        parked = {run: each.position for run in self._runs if (each := await run.parked())}
        if not parked:
            raise ProjectionError(self._name, "is not parked")
        if position not in parked.values():
            raise ProjectionError(self._name, f"is parked at position {min(parked.values())}, not at {position}")
        return [run for run in parked if parked[run] == position]

    async def _disorder_of(self, run: ProjectionRun[View]) -> Disorder:
        """Ask the view, or else its last report: a running projection has a status also while its view is away."""
        view = run.parts.view
        if run.is_leading and view.can_rebuild and view.last is not None and not view.last.is_disordered:
            return Disorder.NONE
        if view.progress.state is not ProjectionState.WAITING:
            try:
                return await disorder_of(run.parts)
            except Exception as error:
                if not run.parts.outages.is_outage(error):
                    raise
        return await reported_disorder(self._first.journal, run.parts.name)

    async def stored(self) -> Progress | None:
        """Return the saved offsets; None if one belongs to another journal."""
        views = [run.parts.view for run in self._runs]
        offsets = [await view.target.offset(view.name) for view in views]
        return Progress(offsets) if all([await view.belongs() for view in views]) else None

    @property
    def seen(self) -> int:
        """The position that all partitions include, as far as this process knows."""
        return min(run.parts.view.progress.seen for run in self._runs)

    async def _has_any(self, run: ProjectionRun[View], after: int, until: int) -> bool:
        try:
            return await self._first.selection.has_any(after, until, run.parts.partition.has)
        except EventsRemovedError:
            return True
