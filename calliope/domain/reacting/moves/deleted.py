"""What deleted events mean for the marks of a follower.

A mark may name an event that is gone. The last survivor before it then takes its place. The deleted event has left no
position, so its time and the position of its mark tell which survivors came before it. In doubt, work is repeated.

A deleted event may also have been unfinished. The new home must then stop at it, as the old one would have.
"""

from collections.abc import Iterable, Sequence

from calliope.domain.reacting.moves.marks import Key, Series, is_shared, page_after
from calliope.domain.reacting.partitions import index_of
from calliope.journal import Journal
from calliope.retention.ledger import MISSED, Gap, ledger_of
from calliope.stores.record import Selection, StoredRecord


async def name_survivors(journal: Journal, series: Sequence[Series]) -> None:
    """Let each series name only events that the journal still has. This passes once through the journal."""
    if not await journal.reader.removals.includes_replicated(is_exact=True):
        return
    searches, position, end = [_Search(each) for each in series], 0, await journal.head()
    while position < end:
        records, position = await page_after(journal, Selection(kind="replicated", skip_removed=True), position, end)
        for record in filter(is_shared, records):
            for search in searches:
                search.add(record)
    for each, search in zip(series, searches, strict=True):
        each.last = search.found


class _Search:
    """Finds the last event of each writer that a series has certainly passed."""

    def __init__(self, series: Series) -> None:
        assert series.mark is not None
        self.found: dict[Key, tuple[str, int]] = {}
        self._series, self._count = series, len(series.mark.positions)
        self._doubted: set[Key] = set()

    def add(self, record: StoredRecord) -> None:
        series, key = self._series, (index_of(record.stream_id, self._count), record.writer)
        if (last := series.last.get(key)) is None or self.found.get(key) == last:
            return
        event = record.stream_id, record.version[record.writer]
        if event in series.named[key]:
            self._doubted.discard(key)
        elif record.timestamp >= series.times.get(key, 0) or record.position > series.named_at[key]:
            self._doubted.add(key)  # the writer's later events too: its clock may have gone back
        if key not in self._doubted:
            self.found[key] = event


async def deletions_of(journal: Journal) -> tuple[list[Gap], list[Gap]]:
    """Return the gaps of replicated events: those of cuts, and those of whole streams."""
    if (ledger := await ledger_of(journal.store)) is None:
        return [], []
    cuts = [gap for gap in ledger.gaps if gap.kind == "replicated" and gap.archive_id in ("", MISSED)]
    return cuts, list(ledger.vanished)


def before_unfinished(gaps: Iterable[Gap], series: Sequence[Series], finished_until: int, end: int) -> int:
    """Return a position before each gap that may have had unfinished events; `end` if there is none.

    Args:
        gaps: of deleted events.
        series: what the earlier homes have reported.
        finished_until: events with a later timestamp may be unfinished.
        end: the journal's last position.
    """
    last_mark = max(each.position for each in series)
    return min(
        [
            gap.position - 1
            for gap in gaps
            # A missed gap has no position of its own events, but that of the moment when it became known.
            if gap.timestamp > finished_until or (gap.position > last_mark and gap.archive_id != MISSED)
        ],
        default=end,
    )
