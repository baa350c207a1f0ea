"""The join of two sequences of runs that have seen different operations.

The sequence *here* (`mine`) changes, the one *there* (`theirs`) does not. Every operation that a sequence had not seen
has seen everything that this sequence has settled. So

* an element that is new here is not settled there. Its parent is here, or a reset here has forgotten the parent;
* if an element was seen there but is missing there, its deletion is stable, or a reset there has forgotten it.

This holds only if nothing here was settled that only the other side knows to be stable. That must wait until after the
join.
"""

from copy import copy
from itertools import pairwise, starmap

from crdts.dots import Join
from crdts.sequences.runs.decoder import find_origins
from crdts.sequences.runs.reset import integrate_all, move_to_start
from crdts.sequences.runs.run import START, Deletion, Run, by_replica, dot_of
from crdts.sequences.runs.sequence import Place, RunSequence, can_hang, hang
from crdts.sequences.runs.settling import Covers, cut, is_gone, joined
from crdts.sequences.runs.store import Range

_ON_START = Place(START, True)


def merge_runs(mine: RunSequence, other: RunSequence, join: Join, covers: Covers, *, is_folded: bool = False) -> None:
    """Join a sequence into another one.

    Args:
        mine: the sequence to change.
        other: the sequence to join into it; it does not change.
        join: knows which dots each side has seen.
        covers: returns whether either side knows a packed dot to be stable.
        is_folded: whether either side may have settled runs; see `crdts.sequences.runs.tidying.forget`.
    """
    runs = [_translated(run, join) for run in other.runs()]
    if mine.is_empty and all(_is_new_with_its_parent(run, join) for run in runs):
        mine.rebuild(runs)
        return
    theirs = RunSequence(mine.replica_ids, runs)
    if is_folded and not _has_settled_order(mine, theirs):
        # A reset there has moved runs, and only their order there still says where to. So join in the other direction.
        # That reset has seen all that is settled here, so the other direction has no such runs.
        theirs = RunSequence(mine.replica_ids, [run.part(0, run.length) for run in mine.runs()])
        mine.rebuild([run.part(0, run.length) for run in runs])
        join = copy(join)
        join.here, join.there = join.there, join.here
    _take_over_resets(mine, theirs, join, covers, is_folded=is_folded)
    fresh = _take_over_deletions(mine, theirs, join)
    for run in fresh:
        if not run.clock:  # a version was declared stable too early
            mine.append(run)
    integrate_all(mine, (run for run in fresh if run.clock))


def _is_new_with_its_parent(run: Run, join: Join) -> bool:
    """Return whether no reset here can have forgotten a run or its parent, which `settle` may have dropped there."""
    return join.unseen_here(dot_of(run.start)) and (run.parent < 0 or join.unseen_here(dot_of(run.parent)))


def _has_settled_order(mine: RunSequence, theirs: RunSequence) -> bool:
    """Return whether the elements that are settled there have the same order here."""
    settled = (Range(run.start, run.step, run.length) for run in theirs.runs() if not run.clock)
    firsts = (run.start + start * run.step for each in settled for run, start, _ in mine.parts_of(each))
    return all(starmap(mine.has_in_order, pairwise(firsts)))


def _take_over_resets(mine: RunSequence, theirs: RunSequence, join: Join, covers: Covers, *, is_folded: bool) -> None:
    """Forget the elements that a reset or a `tidy` there has forgotten, and give their children new places."""
    kept: list[Run] = []
    orphans: list[Run] = []
    rehung: list[Run] = []
    has_lost = False
    for run in mine.runs():
        for piece in cut(run, covers) if run.deletions else [run]:
            parts = [(0, piece.length)] if is_gone(piece, covers) else _left(piece, theirs, join)
            has_lost = has_lost or parts != [(0, piece.length)]
            for start, stop in parts:
                rest = piece.part(start, stop)
                place = _new_place(rest, mine, theirs, join, is_folded=is_folded) if rest.clock else None
                if place == _ON_START:
                    orphans.append(rest)
                elif place is not None:
                    hang(rest, place)
                    rehung.append(rest)
                kept.append(rest)
    if is_folded and rehung:
        mine.rebuild(kept)
        find_origins(mine)
    moving = [] if is_folded else rehung
    if orphans or moving:
        mine.rebuild(kept)
        move_to_start(mine, orphans, lambda orphan, settled: theirs.has_in_order(settled.start, orphan.start), moving)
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


def _new_place(run: Run, mine: RunSequence, theirs: RunSequence, join: Join, *, is_folded: bool) -> Place | None:
    """Return the place of a run after the join, or None if it stays.

    Of its parents here and there, it gets the one that both sides still have, or else the start.
    """
    parent = run.parent
    if parent != START and theirs.run_of(parent) is not None:
        return None
    if join.unseen_there(dot_of(run.start)):
        return None if parent == START or join.unseen_there(dot_of(parent)) else _ON_START
    found = theirs.run_of(run.start)
    if found is None or not found.clock:
        return None
    there = Place(found.parent, found.hangs_right) if found.start == run.start else Place(run.start - found.step, True)
    if there.parent == parent:
        return None
    if can_hang(run, there.parent, mine):
        return there
    if parent == START:
        return None
    if is_folded:  # `settle` may have forgotten the parent that it has there
        return there if can_hang(run, there.parent, theirs) else None
    return _ON_START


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
    twin = run.part(0, run.length)
    twin.start = _translate(run.start, join)
    twin.left_origin = _translate(run.left_origin, join)
    twin.right_origin = _translate(run.right_origin, join)
    if run.deletions:
        twin.deletions = tuple(sorted([(join.dot(first), growth) for first, growth in run.deletions], key=by_replica))
    return twin


def _translate(element: int, join: Join) -> int:
    return element if element < 0 else join.dot(element)  # identities and dots have the replica in the same bits
