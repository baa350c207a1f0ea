"""Lets old marks be deleted. A mark names only changes, so the home first writes all that each series says once more.

The new marks are ordinary ones of the same series. Only the journal with the progress writes them, because the expected
version must keep them apart from the reports of the running follower.
"""

from collections.abc import Callable
from itertools import batched, zip_longest
from typing import cast

import msgspec

from calliope.domain.reacting.follower_log import FollowerKind
from calliope.domain.reacting.moves.claims import Claims
from calliope.domain.reacting.moves.deleted import name_survivors
from calliope.domain.reacting.moves.marks import ProgressMark, Series, mark_event, marks_of
from calliope.domain.reacting.moves.reporting import MARK_ANSWERS_MAX, MARK_ITEMS_MAX
from calliope.domain.reacting.moves.resuming import reported_series
from calliope.errors import ExpectedVersionError
from calliope.journal import Journal
from calliope.limits import HOME_MARKS
from calliope.retention.stream_ends import records_left
from calliope.stores.protocol import StreamSummary
from calliope.stores.record import StoredRecord, decode_plain

OLD_MARKS_MIN = 4
"""Fewer old marks stay. So do those that are less than a quarter of all, because each attempt reads all marks."""


async def restated_marks(
    journal: Journal, stream: StreamSummary, is_old: Callable[[StoredRecord], bool]
) -> StoredRecord | None:
    """Restate the marks of a stream, if enough of them are old. Return the last mark that is then needless, or None."""
    kind, _, name = stream.stream_id.removeprefix(HOME_MARKS).partition(":")
    claims, count = Claims(journal, cast(FollowerKind, kind), name), stream.sequence_number

    async def mark_after(number: int) -> StoredRecord | None:
        return next(iter(await records_left(journal.store, stream.stream_id, number, 1, "replicated")), None)

    if (first := await mark_after(0)) is None or (last := await mark_after(count - 1)) is None or last.is_blank:
        return None
    gone = first.sequence_number - 1
    probe = await mark_after(gone + max(OLD_MARKS_MIN, (count - gone) // 4) - 1)
    if probe is None or not is_old(probe) or not any(map(claims.is_own, (await claims.history())[:1])):
        return None
    if (newest := msgspec.convert(decode_plain(last.payload), ProgressMark)).has_more:
        return None  # its report is under way
    series = await reported_series(claims)
    await name_survivors(journal, series)
    # The follower continues the series of the last mark.
    series.sort(key=lambda each: each.mark is not None and each.mark.series == newest.series)
    marks = [mark for each in series for mark in _restated(each)]
    if not marks or marks[-1].series != newest.series or count - gone <= 2 * len(marks):
        return None
    try:
        await marks_of(claims).persist(list(map(mark_event, marks)), expected_version=count)
    except ExpectedVersionError:
        return None  # the follower has just reported; the next run tries again
    return last


def _restated(series: Series) -> list[ProgressMark]:
    assert series.mark is not None
    parts = zip_longest(
        batched(series.last.items(), MARK_ITEMS_MAX, strict=False),
        batched(sorted(series.parked), MARK_ITEMS_MAX, strict=False),
        batched(sorted(series.answered), MARK_ANSWERS_MAX, strict=False),
        fillvalue=(),
    )
    marks = [
        msgspec.structs.replace(
            series.mark,
            last=[(writer, *event) for (_, writer), event in last],
            times=[series.times.get(key, 0) for key, _ in last],
            latest=series.latest,
            parked=list(parked),
            released=[],
            checksums={name: series.checksums[name] for *_, name in parked if name in series.checksums},
            answered=list(answered),
            lists_anew=False,
            has_more=True,
        )
        for last, parked, answered in list(parts) or [((), (), ())]
    ]
    marks[0].lists_anew, marks[-1].has_more = True, False
    return marks
