"""`ErasureReport`: a projection notes in the journal which erasures its view reflects.

So a process without the view can tell what remains of a person. The report is a snapshot apart from the report of
progress, which every worker replaces every few seconds.

A projection can have several views: in several databases, or in the memory of workers. So each of these also has a
report of its own, and the one that is furthest behind counts. That of a worker is deleted when the worker closes its
journal or is known to have ended. Only a running worker renews its report, so only that report can expire.
"""

import logging
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from uuid import uuid4
from weakref import WeakKeyDictionary

import anyio

from calliope.domain.reacting.program import is_gone, this_program
from calliope.errors import JournalError, ReadOnlyJournalError
from calliope.event import event
from calliope.journal import Journal
from calliope.personal.snapshots import ERASURE_REPORT_PREFIX, VIEW_REPORT_PREFIX
from calliope.stores.notes import ids_with

WORKER_RENEW_SECONDS = 15.0
"""How often a running worker renews its report."""

WORKER_LOST_SECONDS = 120.0
"""After this long without a renewal, a worker counts as dead. The margin covers clocks that differ between machines."""

LEAVE_SECONDS_MAX = 1.0
"""How long a worker that stops waits for the journal. A longer wait would delay a stop during an outage."""

_logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class ErasureReport:
    """Which erasures a view reflects.

    Attributes:
        erasures: the data of all erasures up to this number are gone from the view and from its files.
        error: why the next erasure failed; empty if it has not failed.
        has_personal_data: whether the projection handles events with personal data.
    """

    erasures: int
    error: str = ""
    has_personal_data: bool = True

    @property
    def progress(self) -> tuple[bool, int, bool]:
        """Sorts reports: the one that is furthest behind comes first, and among equal ones that with an error."""
        return not self.has_personal_data, self.erasures, not self.error

    def reflects(self, number: int) -> bool:
        """Return whether the view has no data of the erasure with this number."""
        return number <= self.erasures or not self.has_personal_data


@event("calliope.erasure.worker")
@dataclass(frozen=True)
class WorkerReport:
    """Which erasures the view in the memory of one running worker reflects.

    Attributes:
        name: the projection.
        program: the worker's process; see `this_program`.
        report: what its view reflects.
    """

    name: str
    program: str
    report: ErasureReport


@event("calliope.erasure.view")
@dataclass(frozen=True)
class ViewReport:
    """Which erasures a view reflects that is in a database, or in the memory of an idle worker. It does not expire.

    Attributes:
        name: the projection.
        program: the worker's process, if the view ends with it; see `this_program`.
        report: what the view reflects.
        place: where its file is; see `Claimable.place`.
    """

    name: str
    program: str
    report: ErasureReport
    place: str = ""


@dataclass
class _Worker:
    snapshot_id: str
    last: ErasureReport | None = None
    renews: bool = False


_workers: dict[Journal, WeakKeyDictionary[object, _Worker]] = {}
"""The views in the memory of this process, for each open journal."""


def report_id(name: str) -> str:
    """Return the id of the snapshot that has the report of a projection."""
    return ERASURE_REPORT_PREFIX + name


async def erasure_report(journal: Journal, name: str) -> ErasureReport | None:
    """Return the report of a projection; None if it has written none."""
    saved = await journal.snapshots.load_snapshot(report_id(name), ErasureReport)
    return None if saved is None else saved.state


async def erasure_reports(journal: Journal) -> dict[str, ErasureReport]:
    """Return the reports of all projections of a journal, by their names."""
    reports: dict[str, ErasureReport] = {}
    async for snapshot_id in ids_with(journal.store, ERASURE_REPORT_PREFIX):
        name = snapshot_id.removeprefix(ERASURE_REPORT_PREFIX)
        if (report := await erasure_report(journal, name)) is not None:
            reports[name] = report
    return reports


async def save_erasure_report(journal: Journal, name: str, report: ErasureReport) -> None:
    """Replace the report of a projection. If the journal cannot be written, the old report stays."""
    with suppress(ReadOnlyJournalError):
        await journal.snapshots.save_snapshot(report_id(name), report, sequence_number=1)


async def database_report(journal: Journal, view_id: str) -> ViewReport | None:
    """Return the report of a view in a database; None if it has written none."""
    saved = await journal.snapshots.load_snapshot(VIEW_REPORT_PREFIX + view_id, ViewReport)
    return None if saved is None else saved.state


async def save_database_report(journal: Journal, view_id: str, report: ViewReport) -> None:
    """Replace the report of a view in a database, and those of deleted files that were in its place."""
    before = await database_report(journal, view_id)
    if report != before:
        await journal.snapshots.save_snapshot(VIEW_REPORT_PREFIX + view_id, report, sequence_number=1)
    if before is None and report.place:
        async for snapshot_id, other, _ in _stored_views(journal):
            is_here = isinstance(other, ViewReport) and (other.name, other.place) == (report.name, report.place)
            if is_here and snapshot_id != VIEW_REPORT_PREFIX + view_id:
                await journal.snapshots.delete_snapshots(snapshot_id)


async def delete_database_report(journal: Journal, view_id: str) -> None:
    """Delete the report of a view in a database."""
    await journal.snapshots.delete_snapshots(VIEW_REPORT_PREFIX + view_id)


async def save_worker_report(
    journal: Journal, name: str, view: object, report: ErasureReport | None = None, *, renews: bool | None = None
) -> None:
    """Replace the report of a view in memory. Without a report, renew the last one.

    Args:
        journal: the journal.
        name: the projection.
        view: its target.
        report: what the view reflects.
        renews: whether the worker renews its report from now on; None: as before.

    Raises:
        ReadOnlyJournalError: the journal cannot be written.
    """
    if journal not in _workers:
        _workers[journal] = WeakKeyDictionary()
        journal.before_closing(partial(_withdraw, journal))
    is_new = view not in _workers[journal]
    worker = _workers[journal].setdefault(view, _Worker(VIEW_REPORT_PREFIX + uuid4().hex))
    worker.last = report or worker.last
    worker.renews = worker.renews if renews is None else renews
    if worker.last is not None:
        state = (WorkerReport if worker.renews else ViewReport)(name, this_program(), worker.last)
        await journal.snapshots.save_snapshot(worker.snapshot_id, state, sequence_number=1)
    if is_new:
        await delete_view_reports(journal, lambda _: False)


async def view_reports(journal: Journal) -> list[WorkerReport | ViewReport]:
    """Return the reports of the views that may still exist."""
    return [view async for _, view, may_exist in _stored_views(journal) if may_exist]


async def delete_view_reports(journal: Journal, is_deleted: Callable[[WorkerReport | ViewReport], bool]) -> None:
    """Delete the reports of dead workers, and those of the views that were deleted."""
    async for snapshot_id, view, may_exist in _stored_views(journal):
        if not may_exist or is_deleted(view):
            await journal.snapshots.delete_snapshots(snapshot_id)


async def _stored_views(journal: Journal) -> AsyncIterator[tuple[str, WorkerReport | ViewReport, bool]]:
    """Yield each report with its id, and whether its view may still exist."""
    async for snapshot_id in ids_with(journal.store, VIEW_REPORT_PREFIX):
        if (saved := await journal.snapshots.load_snapshot(snapshot_id, WorkerReport | ViewReport)) is not None:
            is_fresh = journal.now() / 1e6 - saved.timestamp.timestamp() < WORKER_LOST_SECONDS
            counts = is_fresh or isinstance(saved.state, ViewReport)
            yield snapshot_id, saved.state, counts and not _has_ended(snapshot_id, saved.state.program)


def _has_ended(snapshot_id: str, program: str) -> bool:
    if not program or program != this_program():
        return is_gone(program)
    return all(each.snapshot_id != snapshot_id for views in [*_workers.values()] for each in [*views.values()])


async def _withdraw(journal: Journal) -> None:
    """Delete the reports of this process. If the journal is away, they stay like those of a killed worker."""
    workers = list(_workers.pop(journal).values())
    try:
        with anyio.move_on_after(LEAVE_SECONDS_MAX):
            for worker in workers:
                await journal.snapshots.delete_snapshots(worker.snapshot_id)
    except JournalError as error:
        _logger.debug("the reports of views in memory stay: %s", error)
