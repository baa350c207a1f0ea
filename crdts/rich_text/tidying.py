"""What a `RichText` can forget.

A stable mark is useless if it wins against the other stable marks on no character that a replica may still show. So is
one with the value None that lies on no older mark. No insertion relies on a useless mark; see `RichText._insert`.
A deleted character stays while a mark has its anchor there.
"""

from collections.abc import Callable, Iterable, Mapping
from itertools import pairwise

from crdts.causality.stamps import Stamp
from crdts.rich_text.spans import Mark, Spans, divide, winners_of
from crdts.sequences.runs.bypassing import Bypasses
from crdts.sequences.runs.cursor import element_in
from crdts.sequences.runs.run import Run
from crdts.sequences.runs.sequence import RunSequence
from crdts.sequences.runs.settling import Covers, cut, is_gone
from crdts.sequences.runs.tidying import thoroughly_unneeded

_NEVER = 0  # no operation has this dot


def useless_marks(
    runs: RunSequence, marks: Mapping[Stamp, Mark], covers: Covers, is_stable: Callable[[Stamp], bool]
) -> list[Stamp]:
    """Return marks that can be forgotten together; so can any beginning of the list."""
    stable = set(filter(is_stable, marks))
    if not stable:
        return []
    text = _as_others_may_show(runs, covers)
    anchors, numbers = divide(text, marks)
    stable_winners = winners_of(marks, {stamp: numbers[stamp] for stamp in stable & numbers.keys()}, len(anchors))
    winning = {stamp for _, _, winners in Spans(text, anchors, stable_winners) for stamp in winners.values()}
    useless: list[Stamp] = []
    marked: dict[str, set[int]] = {}  # for each name, the spans in which an older mark that stays gives it a value
    for stamp in sorted(marks):
        mark, spans = marks[stamp], numbers.get(stamp, ())
        older = marked.setdefault(mark.name, set())
        if stamp in stable and (stamp not in winning or (mark.value is None and older.isdisjoint(spans))):
            useless.append(stamp)
        elif mark.value is not None:
            older.update(spans)
    return useless


def _as_others_may_show(runs: RunSequence, covers: Covers) -> RunSequence:
    """Return a copy of a text in which characters are visible unless their deletion is stable."""
    pieces = [piece for run in runs.runs() for piece in cut(run, covers)]
    for piece in pieces:
        if not (piece.visible or is_gone(piece, covers)):
            # Only the length counts. A few forged bytes can claim billions of deleted characters, so no str is built.
            piece.visible, piece.content = piece.length, range(piece.length)
    return RunSequence(runs.replica_ids, pieces)


def unneeded_beside(runs: RunSequence, marks: Iterable[Mark], covers: Covers, most: int) -> Bypasses:
    """Do `thoroughly_unneeded`, as if the deletions of the characters with anchors were not stable yet."""
    anchors: dict[Run, set[int]] = {}
    for element in (element_in(runs, each) for mark in marks for each in (mark.first, mark.end) if each):
        if element is not None and (run := runs.run_of(element)) is not None and not run.visible:
            anchors.setdefault(run, set()).add((element - run.start) // run.step)
    if not anchors:
        return thoroughly_unneeded(runs, covers, most)
    pieces = []
    for run in runs.runs():
        offsets = anchors.get(run, set())
        for start, stop in pairwise(sorted({0, run.length, *offsets, *(offset + 1 for offset in offsets)})):
            pieces.append(run.part(start, stop))
            if start in offsets:
                pieces[-1].deletions = ((_NEVER, 0),)
    return thoroughly_unneeded(RunSequence(runs.replica_ids, pieces), lambda dot: dot != _NEVER and covers(dot), most)
