"""`ReportPlace`: where one view reports its erasures. The kind of its target decides that, once."""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from typing import Protocol

import anyio

from calliope.domain.projections.erasures.reports import (
    ErasureReport,
    ViewReport,
    adopt_views,
    database_report,
    database_reports,
    delete_database_report,
    erasure_report,
    list_view,
    save_database_report,
    save_erasure_report,
    save_worker_report,
)
from calliope.domain.projections.sql.places import has_file
from calliope.domain.projections.target import Claimable, InMemory
from calliope.domain.reacting.workers import keep_renewed
from calliope.journal import Journal
from calliope.personal.view_list import ListedView

_GONE_COPY = (
    "erasures no longer wait for a copy of the view of projection %r, because its file is not found (%s). If it exists"
    " elsewhere, delete it or run the projection on it"
)

_logger = logging.getLogger(__name__)


class ReportPlace(Protocol):
    """Where one view reports its erasures."""

    async def load(self) -> ErasureReport | None:
        """Return what the journal knows of the view's erasures; None if the projection has never reported."""

    async def save(self, report: ErasureReport) -> None:
        """Replace the report."""

    async def renew(self, seconds: float) -> None:
        """Tell the journal at this interval that a worker runs the view, until cancelled."""


def report_place(journal: Journal, name: str, target: object, reflected: Callable[[], Awaitable[int]]) -> ReportPlace:
    """Return the place for a projection's target. `reflected` reads how many erasures its rows reflect."""
    if isinstance(target, InMemory):
        return _OfWorker(journal, name, target)
    return _OfDatabase(journal, name, target, reflected) if isinstance(target, Claimable) else _ByName(journal, name)


@dataclass
class _ByName:
    """The view has only the report of its projection."""

    journal: Journal
    name: str

    async def load(self) -> ErasureReport | None:
        return await erasure_report(self.journal, self.name)

    async def save(self, report: ErasureReport) -> None:
        is_new = await _save_shared(self.journal, self.name, report, has_own=False)
        if report.has_personal_data:
            await list_view(self.journal, ListedView(self.name), is_new=is_new)

    async def renew(self, seconds: float) -> None:
        await anyio.sleep_forever()


@dataclass
class _OfWorker:
    """The view is in memory, and its own report ends with its worker."""

    journal: Journal
    name: str
    target: object

    async def load(self) -> ErasureReport | None:
        return await erasure_report(self.journal, self.name)

    async def save(self, report: ErasureReport) -> None:
        if report.has_personal_data:
            await save_worker_report(self.journal, self.name, self.target, report)
        is_new = await _save_shared(self.journal, self.name, report, has_own=report.has_personal_data)
        if report.has_personal_data:
            await list_view(self.journal, ListedView(self.name), is_new=is_new)

    async def renew(self, seconds: float) -> None:
        save = partial(save_worker_report, self.journal, self.name, self.target)
        await keep_renewed(partial(save, renews=True), partial(save, renews=False), seconds)  # the view outlasts a run


class _OfDatabase:
    """The view has its own report, under the id that its database keeps. A copy adds its place to that id."""

    def __init__(self, journal: Journal, name: str, target: Claimable, reflected: Callable[[], Awaitable[int]]) -> None:
        self._journal = journal
        self._name = name
        self._target = target
        self._reflected = reflected
        self._has_saved = False

    async def load(self) -> ErasureReport | None:
        original_id = await self._target.view_id(self._name)
        if original_id and (own := (await self._find(original_id, self._target.place()))[1]) is not None:
            return own.report
        shared = await erasure_report(self._journal, self._name)  # its number may be that of another database
        return shared and ErasureReport(0, has_personal_data=shared.has_personal_data)

    async def save(self, report: ErasureReport) -> None:
        if report.has_personal_data:
            await self._save_own(report)
        await _save_shared(self._journal, self._name, report, has_own=report.has_personal_data)
        if not report.has_personal_data and (original_id := await self._target.view_id(self._name)):
            await delete_database_report(self._journal, (await self._find(original_id, self._target.place()))[0])

    async def renew(self, seconds: float) -> None:
        await anyio.sleep_forever()

    async def _find(self, original_id: str, place: str) -> tuple[str, ViewReport | None]:
        """Return the id under which the view reports, and its report."""
        saved = await database_report(self._journal, original_id)
        if not place or (saved is not None and saved.place == place):
            return original_id, saved
        copy_id = _copy_id(original_id, place)
        of_copy = await database_report(self._journal, copy_id)
        return (copy_id, of_copy) if of_copy or (saved and has_file(saved.place)) else (original_id, saved)

    async def _save_own(self, report: ErasureReport) -> None:
        original_id, place = await self._target.view_id(self._name, create=True), self._target.place()
        view_id, before = await self._find(original_id, place)
        if before is None:  # after a restore, only the list tells a copy from its original
            await adopt_views(self._journal)
            view_id, before = await self._find(original_id, place)
        # A higher number is that of a faster worker, unless the view has gone back to a backup.
        if before is not None and report.erasures < before.report.erasures <= await self._reflected():
            return
        own = ViewReport(self._name, "", report, place)
        if own != before:
            await save_database_report(self._journal, view_id, own)
        await list_view(self._journal, ListedView(self._name, view_id, place), is_new=before is None)
        if place and (own != before or not self._has_saved):
            await self._review_others(original_id, view_id, place)
        self._has_saved = True

    async def _review_others(self, original_id: str, view_id: str, place: str) -> None:
        """Delete the reports of the files that this view has replaced, and of its lost copies."""
        for other_id, other in (await database_reports(self._journal)).items():
            if other.name != self._name or other_id == view_id:
                continue
            if other.place == place:
                await delete_database_report(self._journal, other_id)
            elif other_id in (original_id, _copy_id(original_id, other.place)) and not has_file(other.place):
                _logger.warning(_GONE_COPY, other.name, other.place)
                await delete_database_report(self._journal, other_id)


def _copy_id(view_id: str, place: str) -> str:
    return blake2b(f"{view_id} {place}".encode(), digest_size=16).hexdigest()


async def _save_shared(journal: Journal, name: str, report: ErasureReport, *, has_own: bool) -> bool:
    """Replace the report of a projection; return whether it had reported no personal data before."""
    shared = await erasure_report(journal, name)
    # A view that is behind holds erasures up with its own report, and only for as long as it exists.
    if report != shared and not (has_own and shared is not None and shared.erasures > report.erasures):
        await save_erasure_report(journal, name, report)
    return shared is None or not shared.has_personal_data
