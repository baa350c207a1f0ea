"""`ErasureReport`: a projection notes in the journal which erasures its view reflects.

So a process without the view can tell what remains of a person. The report is a snapshot apart from the report of
progress, which every worker replaces every few seconds.

A projection can have several views: in several databases, or in the memory of workers. So each of these also has a
report of its own, and the one that is furthest behind counts. That of a worker is deleted when the worker closes its
journal or is known to have ended. Only a running worker renews its report, so only that report can expire.

A view in a database has a report for each place. If it appears in a new place, and the old one cannot be seen from
there, it was either moved or copied. The old report is then *former*: it is a doubt, and counts again with a worker.

A restore takes the reports back, but not the views. So a view enters the `ViewList` before it gets personal data. The
journal *adopts* each entry once: it saves the reports that it lacks, and then a note that it knows the entry.

Any process may adopt while a view reports. So an adopted report has the sequence number 0, and the view's own, with the
number 1, hides it. A view reports before it enters the list, so without a restore no report is adopted.
"""

import logging
import math
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from uuid import uuid4
from weakref import WeakKeyDictionary

import anyio

from calliope.domain.projections.erasures.places import shown
from calliope.domain.reacting.program import this_program
from calliope.domain.reacting.workers import LEAVE_SECONDS_MAX, has_expired
from calliope.errors import JournalError, ReadOnlyJournalError
from calliope.event import event
from calliope.journal import Journal
from calliope.personal.snapshots import ERASURE_REPORT_PREFIX, VIEW_REPORT_PREFIX
from calliope.personal.view_list import ListedView, ViewList, list_journal
from calliope.stores.notes import ids_with
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType, encode_plain

WORKER_RENEW_SECONDS = 15.0
"""How often a running worker renews its report."""

WORKER_LOST_SECONDS = 120.0
"""After this long without a renewal, a worker counts as dead. The margin covers clocks that differ between machines."""

HEARTBEAT_PREFIX = "calliope:view-worker:"
"""The start of the id of a `Heartbeat`."""

IN_MEMORY = "in memory"
"""The place with which the views of workers are listed."""

_ADOPTED_PREFIX = "calliope:adopted-view:"
_ADOPTED = StoredType("calliope.adopted-view", 1)

_CANNOT_LIST = (
    "projection %r cannot list its view in the key store (%r). Start it once with the right to add keys. Until"
    " then, run it after each restore of the journal, or `remains_of` may overlook its view"
)

_UNKNOWN_VIEW = (
    "erasures now wait for a view of projection %r (%s), which has run after this journal's backup or on a copy of this"
    " journal. Run the projection on that view, or delete the view and call give_up_view"
)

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
        place: where it is; see `Claimable._locate`.
    """

    name: str
    program: str
    report: ErasureReport
    place: str = ""

    @property
    def is_former(self) -> bool:
        """Whether the view may have moved away. Only such a report denies personal data."""
        return not self.report.has_personal_data

    def marked(self, *, is_former: bool) -> ViewReport:
        """Return this report as that of a former place, or of a current one."""
        return replace(self, report=replace(self.report, has_personal_data=not is_former))


@event("calliope.erasure.heartbeat")
@dataclass(frozen=True)
class Heartbeat:
    """What a running worker has last seen of its view in a database. It expires.

    Attributes:
        view_id: the id under which the view reports.
        program: the worker's process; see `this_program`.
        place: where the worker finds the view.
        erasures: how many erasures have left that view and its files.
    """

    view_id: str
    program: str
    place: str
    erasures: int


@dataclass
class _Worker:
    snapshot_id: str
    last: ErasureReport | None = None
    renews: bool = False


_workers: dict[Journal, WeakKeyDictionary[object, _Worker]] = {}
"""The views in the memory of this process, for each open journal."""

_listed = WeakKeyDictionary[Journal, set[tuple[str, str]]]()
"""The names and ids of the views that this process has listed for a journal, or has failed to list."""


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


async def list_view(journal: Journal, view: ListedView, *, is_new: bool) -> None:
    """Make sure that a view is in the list. If it is new to the journal, an earlier entry may have been given up."""
    known, key = _listed.setdefault(journal, set()), _key(view)
    if journal.keyring is None or (key in known and not is_new):
        return
    listed = ViewList(journal.keyring, journal.id)
    is_missing = is_new or key not in [_key(each) for each in await listed.views(await listed.entries())]
    try:
        await list_journal(journal.keyring, journal.id)
        if is_missing:
            await listed.add(view)
    except Exception as error:  # a projection needs only to read keys, and a program's own store raises any error
        _logger.warning(_CANNOT_LIST, view.name, error)
    await adopt_views(journal)
    known.add(key)


def _key(view: ListedView) -> tuple[str, str]:
    return view.name, view.view_id or view.place


async def adopt_views(journal: Journal) -> None:
    """Let the listed views that the journal does not know count as views that reflect no erasure."""
    if journal.keyring is None or journal.keyring.read_only:
        return
    listed, behind = ViewList(journal.keyring, journal.id), ErasureReport(0)
    save = partial(journal.snapshots.save_snapshot, sequence_number=0)
    entries = await unknown_entries(journal, await listed.entries())
    for entry, (name, view_id, place) in zip(entries, await listed.views(entries), strict=True):
        own, shared = view_id and await database_report(journal, view_id), await erasure_report(journal, name)
        if not (own if view_id else shared and shared.has_personal_data):
            _logger.warning(_UNKNOWN_VIEW, name, shown(place))
            if view_id:
                await save(VIEW_REPORT_PREFIX + view_id, ViewReport(name, "", behind, place))
            elif shared is not None:  # it says that there is no personal data, and would hide an adopted report
                await save_erasure_report(journal, name, behind)
        if shared is None:
            await save(report_id(name), behind)
        await note_entry(journal, entry)


async def unknown_entries(journal: Journal, entries: list[bytes]) -> list[bytes]:
    """Return those entries of a `ViewList` that the journal has not noted."""
    noted = {note_id async for note_id in ids_with(journal.store, _ADOPTED_PREFIX)}
    return [entry for entry in entries if _note_id(entry) not in noted]


async def note_entry(journal: Journal, entry: bytes) -> None:
    """Note that the journal has adopted an entry, or has given it up."""
    await journal.store.save_snapshot(StoredSnapshot(_note_id(entry), 0, _ADOPTED, journal.now(), encode_plain(None)))


def _note_id(entry: bytes) -> str:
    return _ADOPTED_PREFIX + entry[-16:].hex()


async def database_reports(journal: Journal) -> dict[str, ViewReport]:
    """Return the reports that end with no process, by the ids of their views."""
    return {
        snapshot_id.removeprefix(VIEW_REPORT_PREFIX): view
        async for snapshot_id, view, _ in _stored_views(journal)
        if isinstance(view, ViewReport) and not view.program
    }


async def save_database_report(journal: Journal, view_id: str, report: ViewReport) -> None:
    """Replace the report of a view in a database."""
    await journal.snapshots.save_snapshot(VIEW_REPORT_PREFIX + view_id, report, sequence_number=1)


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
    """Return the reports of the views that may still exist, except for former places without a worker."""
    reports: list[WorkerReport | ViewReport] = []
    async for snapshot_id, view, may_exist in _stored_views(journal):
        if isinstance(view, ViewReport) and view.is_former:
            if any(VIEW_REPORT_PREFIX + each.view_id == snapshot_id for each in await heartbeats(journal)):
                reports.append(view.marked(is_former=False))
        elif may_exist:
            reports.append(view)
    return reports


async def heartbeats(journal: Journal, *, tidy: bool = False, since: float = -math.inf) -> list[Heartbeat]:
    """Return the heartbeats of the living workers that were renewed `since` a Unix time. `tidy` deletes dead ones."""
    living = []
    async for note_id in ids_with(journal.store, HEARTBEAT_PREFIX):
        saved = await journal.snapshots.load_snapshot(note_id, Heartbeat)
        if saved is not None and not has_expired(journal, saved.timestamp, saved.state.program, WORKER_LOST_SECONDS):
            if saved.timestamp.timestamp() >= since:
                living.append(saved.state)
        elif tidy:
            await journal.snapshots.delete_snapshots(note_id)
    return living


async def delete_view_reports(journal: Journal, is_deleted: Callable[[WorkerReport | ViewReport], bool]) -> None:
    """Delete the reports of dead workers, and those of the views that were deleted."""
    async for snapshot_id, view, may_exist in _stored_views(journal):
        if not may_exist or is_deleted(view):
            await journal.snapshots.delete_snapshots(snapshot_id)


async def _stored_views(journal: Journal) -> AsyncIterator[tuple[str, WorkerReport | ViewReport, bool]]:
    """Yield each report with its id, and whether its view may still exist."""
    async for snapshot_id in ids_with(journal.store, VIEW_REPORT_PREFIX):
        if (saved := await journal.snapshots.load_snapshot(snapshot_id, WorkerReport | ViewReport)) is not None:
            view, seconds = saved.state, WORKER_LOST_SECONDS if isinstance(saved.state, WorkerReport) else math.inf
            is_over = has_expired(journal, saved.timestamp, view.program, seconds)
            yield snapshot_id, view, not is_over and not _is_dropped(snapshot_id, view.program)


def _is_dropped(snapshot_id: str, program: str) -> bool:
    """Return whether a report is that of a view which this process has had in memory, and no longer has."""
    if not program or program != this_program():
        return False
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
