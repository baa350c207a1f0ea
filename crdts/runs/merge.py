"""The join of two sequences of runs that have seen different operations.

The sequence *here* (`mine`) changes, the one *there* (`theirs`) does not. Every operation that a sequence had not seen
has seen everything that this sequence has settled. So

* an element that is new here is not settled there. Its parent is here, or a reset here has forgotten the parent;
* if an element was seen there but is missing there, its deletion is stable, or a reset there has forgotten it.

This holds only if nothing here was settled that only the other side knows to be stable. That must wait until after the
join.
"""

from __future__ import annotations

from crdts.dots import Join
from crdts.runs.reset import integrate_all, move_to_start
from crdts.runs.run import START, Deletion, Run, by_replica, dot_of
from crdts.runs.sequence import RunSequence
from crdts.runs.settling import Covers, cut, is_gone, joined
from crdts.runs.store import Range


def merge_runs(mine: RunSequence, other: RunSequence, join: Join, covers: Covers) -> None:
    """Join a sequence into another one.

    Args:
        mine: the sequence to change.
        other: the sequence to join into it; it does not change.
        join: knows which dots each side has seen.
        covers: returns whether either side knows a packed dot to be stable.
    """
    runs = [_translated(run, join) for run in other.runs()]
    if mine.is_empty and all(join.unseen_here(dot_of(run.start)) for run in runs):
        mine.rebuild(runs)
        return
    theirs = RunSequence(mine.replica_ids, runs)
    _take_over_resets(mine, theirs, join, covers)
    fresh = _take_over_deletions(mine, theirs, join)
    for run in fresh:
        if not run.clock:  # a version was declared stable too early
            mine.append(run)
    integrate_all(mine, (run for run in fresh if run.clock))


def _take_over_resets(mine: RunSequence, theirs: RunSequence, join: Join, covers: Covers) -> None:
    """Forget the elements that a reset or a `tidy` there has forgotten."""
    kept: list[Run] = []
    orphans: list[Run] = []
    has_lost = False
    for run in mine.runs():
        for piece in cut(run, covers) if run.deletions else [run]:
            parts = [(0, piece.length)] if is_gone(piece, covers) else _left(piece, theirs, join)
            has_lost = has_lost or parts != [(0, piece.length)]
            for start, stop in parts:
                rest = piece.part(start, stop)
                if rest.clock and rest.parent != START and _hangs_on_start(rest, theirs, join):
                    orphans.append(rest)
                kept.append(rest)
    if orphans:
        mine.rebuild(kept)
        move_to_start(mine, orphans, lambda orphan, settled: theirs.has_in_order(settled.start, orphan.start))
    elif has_lost:
        mine.rebuild(joined(kept))


def _left(run: Run, theirs: RunSequence, join: Join) -> list[tuple[int, int]]:
    """Return the parts of a run that are there, or have not been seen there, as (first index, end)."""
    seen = run.count_leading(lambda dot: not join.unseen_there(dot))
    found = theirs.parts_of(Range(run.start, run.step, seen)) if seen else ()
    parts: list[tuple[int, int]] = []
    for there, start, stop in found:
        shift = (there.start - run.start) // run.step
        _append_part(parts, start + shift, stop + shift)
    if seen < run.length:
        _append_part(parts, seen, run.length)
    return parts


def _append_part(parts: list[tuple[int, int]], start: int, stop: int) -> None:
    if parts and parts[-1][1] == start:
        start = parts.pop()[0]
    parts.append((start, stop))


def _hangs_on_start(run: Run, theirs: RunSequence, join: Join) -> bool:
    """Return whether a reset there has forgotten the parent that a run has here."""
    if join.unseen_there(dot_of(run.start)):
        return not join.unseen_there(dot_of(run.parent)) and theirs.run_of(run.parent) is None
    found = theirs.run_of(run.start)
    return found is not None and found.start == run.start and found.parent == START


def _take_over_deletions(mine: RunSequence, theirs: RunSequence, join: Join) -> list[Run]:
    """Delete the elements that are deleted there, and return the runs that are new here, in document order."""
    fresh: list[Run] = []
    for run in theirs.runs():
        known = run.count_leading(lambda dot: not join.unseen_here(dot))
        if known < run.length:
            fresh.append(run.part(known, run.length))
        if known and run.deletions:
            _delete(mine, Range(run.start, run.step, known), run.deletions_of(0, known))
    return fresh


def _delete(mine: RunSequence, elements: Range, deletions: tuple[Deletion, ...]) -> None:
    here = mine.run_of(elements.start)
    if here is not None and (here.start, here.length, here.deletions) == (elements.start, elements.length, deletions):
        return  # the usual case
    for deletion in deletions:
        mine.delete_range(elements, deletion)


def _translated(run: Run, join: Join) -> Run:
    copy = run.part(0, run.length)
    copy.start = _translate(run.start, join)
    copy.left_origin = _translate(run.left_origin, join)
    copy.right_origin = _translate(run.right_origin, join)
    if run.deletions:
        copy.deletions = tuple(sorted([(join.dot(first), growth) for first, growth in run.deletions], key=by_replica))
    return copy


def _translate(element: int, join: Join) -> int:
    return element if element < 0 else join.dot(element)  # identities and dots have the replica in the same bits
