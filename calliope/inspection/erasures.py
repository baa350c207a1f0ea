"""`unfinished_views`: the views that may still have data of forgotten people.

It compares the journal's record of erasures with the report of each projection. It needs neither keys nor views.
"""

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from calliope.domain.projections.erasures.reports import (
    ErasureReport,
    adopt_views,
    database_reports,
    delete_database_report,
    delete_view_reports,
    erasure_reports,
    save_erasure_report,
    view_reports,
)
from calliope.domain.reacting.partitions import Divisions
from calliope.errors import KeyStoreError, ReadOnlyJournalError
from calliope.inspection.followers import projection_names
from calliope.inspection.foreign_views import give_up_foreign_view
from calliope.journal import Journal
from calliope.personal.forgetting import Erasure, Erasures, KeysDestroyed, erasure_of
from calliope.personal.payloads import NO_KEYS
from calliope.retention.rebuilt_views import note_view
from calliope.shared_keys.forgotten import Forgotten

_STILL_WAITING = (
    "only the former places of view %r were given up, and erasures still wait for its present one. Run its projection."
    " If you deleted the view there too, give it up again"
)

_logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class UnfinishedView:
    """A view that may still have data of a person.

    Attributes:
        name: its projection.
        erasures: how many erasures it has not carried out; 0 if the person is not forgotten yet.
        since: the time of the first of them.
        error: why the projection could not carry out an erasure; empty if it has not failed.
    """

    name: str
    erasures: int = 0
    since: datetime | None = None
    error: str = ""


async def unfinished_views(journal: Journal) -> list[UnfinishedView]:
    """Return the views that have not carried out all erasures, in the order of their names."""
    stream = Forgotten(journal.store, lambda stream_id: journal.event_stream(stream_id, KeysDestroyed))
    if not await stream.version():
        return []
    reports = await personal_views(journal)
    if not reports:
        return []
    records = stream.records(min(report.erasures for report in reports.values()))
    return views_behind(reports, [erasure_of(record, event) async for record, event in records if event.subjects != ""])


async def give_up_view(journal: Journal, name: str) -> None:
    """Declare that the view of a projection is deleted, so that erasures no longer wait for it.

    This deletes nothing. If the projection runs again, erasures wait for it again. If it has views in several
    databases or workers, and some are behind the others, only those behind are given up. If the view has moved to
    another database, the first call gives up only the copies in its former databases.

    `Remains.doubts` also warns of views that belong to another journal with the same key store. It names such a view
    `name@journal`. Pass that name to end the warning in this journal; the other journal does not change.

    Raises:
        LookupError: no projection of this name has used the journal; nothing was written.
    """
    await adopt_views(journal)
    divisions = await Divisions.of(journal)
    reported = {divisions.whole("projection", each) for each in await erasure_reports(journal)}
    names = sorted(await projection_names(journal) | reported)
    if name not in names:
        if await give_up_foreign_view(journal, name):
            return
        raise LookupError(
            f"there is no projection {name!r:.200}; this journal has {', '.join(map(repr, names)) or 'none'}"
        )
    former = [key for key, each in (await database_reports(journal)).items() if each.name == name and each.is_former]
    for view_id in former:
        await delete_database_report(journal, view_id)
    if former:
        if name in [each.name for each in await unfinished_views(journal)]:
            _logger.warning(_STILL_WAITING, name)
        return
    numbers = {each.report.erasures for each in await view_reports(journal) if each.name == name}
    if len(numbers) > 1:
        await delete_view_reports(journal, lambda each: each.name == name and each.report.erasures < max(numbers))
        return
    for partition in divisions.names("projection", name):
        await save_erasure_report(journal, partition, ErasureReport(0, has_personal_data=False))
    await delete_view_reports(journal, lambda each: each.name == name)
    await note_view(journal.snapshots, name, None)


async def personal_views(journal: Journal) -> dict[str, ErasureReport]:
    """Return the reports of the views that may have personal data. A view without a report reflects no erasure.

    Of several partitions, databases or workers with a view in memory, the one that is furthest behind counts.
    """
    saved, divisions, reports = await erasure_reports(journal), await Divisions.of(journal), dict[str, ErasureReport]()
    for name in await projection_names(journal) | {divisions.whole("projection", each) for each in saved}:
        partitions = [saved.get(each, ErasureReport(0)) for each in divisions.names("projection", name)]
        reports[name] = min(partitions, key=lambda report: report.progress)
    for view in await view_reports(journal):
        reports[view.name] = min(reports.get(view.name, view.report), view.report, key=lambda report: report.progress)
    return {name: report for name, report in sorted(reports.items()) if report.has_personal_data}


def views_behind(reports: dict[str, ErasureReport], erasures: Sequence[Erasure]) -> list[UnfinishedView]:
    """Return the views that do not reflect all of these erasures."""
    return [
        UnfinishedView(name, len(left), left[0].timestamp, report.error)
        for name, report in reports.items()
        if (left := [erasure for erasure in erasures if not report.reflects(erasure.number)])
    ]


def checked_erasures(journal: Journal) -> Erasures:
    """Return the erasures of a journal that can complete them.

    Raises:
        KeyStoreError: the journal was opened without keys.
        ReadOnlyJournalError: it cannot record the keys that other journals destroyed.
    """
    if journal.erasures is None:
        raise KeyStoreError(f"the journal has no keys: {NO_KEYS}")
    if journal.erasures.keyring.read_only:
        raise ReadOnlyJournalError("a journal must complete its erasures first: open it without read_only=True")
    return journal.erasures
