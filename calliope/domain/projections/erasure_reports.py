"""`ErasureReport`: a projection notes in the journal which erasures its view reflects.

So a process without the view can tell what remains of a person. The report is a snapshot apart from the report of
progress, which every worker replaces every few seconds.
"""

from contextlib import suppress
from dataclasses import dataclass

from calliope.errors import ReadOnlyJournalError
from calliope.journal import Journal

_PREFIX = "calliope:erased:"

_IDS_AT_ONCE = 100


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

    def reflects(self, number: int) -> bool:
        """Return whether the view has no data of the erasure with this number."""
        return number <= self.erasures or not self.has_personal_data


async def erasure_report(journal: Journal, name: str) -> ErasureReport | None:
    """Return the report of a projection; None if it has written none."""
    saved = await journal.snapshots.load_snapshot(_PREFIX + name, ErasureReport)
    return None if saved is None else saved.state


async def erasure_reports(journal: Journal) -> dict[str, ErasureReport]:
    """Return the reports of all projections of a journal, by their names."""
    reports: dict[str, ErasureReport] = {}
    after = _PREFIX
    while ids := await journal.store.snapshot_ids(after=after, limit=_IDS_AT_ONCE):
        for after in ids:
            if not after.startswith(_PREFIX):
                return reports
            name = after.removeprefix(_PREFIX)
            if (report := await erasure_report(journal, name)) is not None:
                reports[name] = report
    return reports


async def save_erasure_report(journal: Journal, name: str, report: ErasureReport) -> None:
    """Replace the report of a projection. A projection of a read-only journal leaves no trace in it."""
    with suppress(ReadOnlyJournalError):
        await journal.snapshots.save_snapshot(_PREFIX + name, report, sequence_number=1)
