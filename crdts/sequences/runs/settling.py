"""Forget the parts of a sequence that are no longer needed because they are stable."""

from bisect import bisect_left
from collections.abc import Callable, Iterable
from itertools import pairwise

from crdts.sequences.runs.run import RUN_LENGTH_MAX, Deletion, Run, dot_of
from crdts.sequences.runs.sequence import RunSequence

type Covers = Callable[[int], bool]


def can_settle(sequence: RunSequence, covers: Covers) -> bool:
    """Return whether `settle` would forget anything."""
    return any(_can_settle(run, covers) for run in sequence.runs())


def settle(sequence: RunSequence, covers: Covers) -> None:
    """Forget everything that no future operation can need; the visible elements do not change.

    This removes stable deleted elements. It forgets the place of other stable elements in the tree, and joins
    neighbouring runs.

    Args:
        sequence: the sequence to change.
        covers: returns whether a packed dot is stable, which means that every future operation has seen it.
    """
    kept: list[Run] = []
    for run in sequence.runs():
        for piece in cut(run, covers) if _can_settle(run, covers) else [run]:
            if is_gone(piece, covers):
                continue
            if piece.clock and covers(dot_of(piece.start)):
                piece.settle()
            kept.append(piece)
    sequence.rebuild(joined(kept))


def joined(runs: Iterable[Run]) -> list[Run]:
    """Join runs that continue each other, and return the result. This changes the given runs."""
    whole: list[Run] = []
    for run in runs:
        if whole and whole[-1].visible + run.visible <= RUN_LENGTH_MAX and whole[-1].is_continued_by(run):
            whole[-1].absorb(run)
        else:
            whole.append(run)
    return whole


def _can_settle(run: Run, covers: Covers) -> bool:
    if run.clock and covers(dot_of(run.start)):
        return True
    last = run.length - 1
    return any(covers(first) or covers(first + last * growth) for first, growth in run.deletions)


def cut(run: Run, covers: Covers) -> list[Run]:
    """Divide a run into pieces whose insertion and deletions are each stable completely or not at all."""
    cuts = {0, run.length, run.count_leading(covers)}
    for deletion in run.deletions:
        cuts.add(_stable_from_or_to(deletion, run.length, covers))
    return [run.part(start, stop) for start, stop in pairwise(sorted(cuts))]


def is_gone(piece: Run, covers: Covers) -> bool:
    """Return whether one of the deletions of a piece from `cut` is stable."""
    return any(covers(first) for first, _ in piece.deletions)


def _stable_from_or_to(deletion: Deletion, length: int, covers: Covers) -> int:
    """Return the index at which the deletions of a run begin or cease to be stable.

    If there is no such index, the result is any index at which a cut does no harm.
    """
    first, growth = deletion
    is_stable_at_first = covers(first)
    changes = range(1, length) if growth else range(0)
    return 1 + bisect_left(changes, True, key=lambda index: covers(first + index * growth) != is_stable_at_first)
