"""Forget deleted elements that no other element needs to find its place.

A child needs its parent to know its own place. If the parent is forgotten, the child hangs on the start of the
document, as after a reset. So two kinds of deleted elements can be forgotten without changing the order:

* Elements without children.
* The first child of the start, if its own children keep their order when they take its place. This repeats. In a list
  that is used as a queue, all deleted elements are of this kind.

If a replica forgets too early, an element that was concurrently inserted beside a forgotten one hangs on the start too,
whether it arrives before or afterwards.

`tidy` forgets more than these, because it names new parents; see `crdts.sequences.runs.bypassing`.
"""

from collections.abc import Iterable, Iterator
from itertools import takewhile

from crdts.sequences.runs.bypassing import Bypasses, bypasses
from crdts.sequences.runs.decoder import find_origins
from crdts.sequences.runs.reset import move_to_start
from crdts.sequences.runs.run import START, Run, dot_of
from crdts.sequences.runs.sequence import Place, RunSequence, can_hang, hang
from crdts.sequences.runs.settling import Covers, cut, is_gone, joined
from crdts.sequences.runs.store import Range


def unneeded(sequence: RunSequence, covers: Covers) -> list[Range]:
    """Return deleted elements that can be forgotten together; so can any beginning of the list.

    Args:
        sequence: the sequence with the elements.
        covers: returns whether every replica has applied the operation of a packed dot.
    """
    if all(run.visible for run in sequence.runs()):
        return []
    childless: list[Range] = []
    kept: dict[int, int] = {}  # run start -> how many of its elements are left, if any
    needed: dict[int, int] = {}  # run start -> how many elements up to its last parent
    for run in sorted(sequence.runs(), key=_age, reverse=True):
        stays = run.visible or not run.clock  # a settled run may have unknown children elsewhere
        count = run.length if stays else max(needed.get(run.start, 0), _count_unsure(run, covers))
        if count < run.length:
            childless.append(Range(run.start + count * run.step, run.step, run.length - count))
        if count:
            kept[run.start] = count
        if count and run.clock and run.parent != START:
            holder = sequence.run_of(run.parent)
            if holder is not None:
                through = (run.parent - holder.start) // holder.step + 1
                needed[holder.start] = max(through, needed.get(holder.start, 0))
    return [*childless, *_top_of_tree(sequence, kept, covers)]


def thoroughly_unneeded(sequence: RunSequence, covers: Covers, most: int) -> Bypasses:
    """Return up to `most` ranges of deleted elements that can be forgotten together, and the new places of others."""
    if all(run.visible for run in sequence.runs()):
        return Bypasses([], {})
    # The tree is not known here after `settle`, or after a release before 0.2.4 has joined a state with new parents.
    if not all(run.clock and sequence.run_of(run.parent) for run in sequence.runs()):
        return Bypasses(unneeded(sequence, covers)[:most], {})
    forgotten = unneeded(sequence, covers)[:most]
    if len(forgotten) == most:
        return Bypasses(forgotten, {})
    lost = _indexes(sequence, forgotten)
    kept = [part.part(0, part.length) for run in sequence.runs() for part in _without(run, lost.get(run.start, []))]
    found = bypasses(RunSequence(sequence.replica_ids, kept), covers, most - len(forgotten))
    return Bypasses(forgotten + found.forgotten, found.places)


def forget(
    sequence: RunSequence,
    elements: Iterable[Range],
    saw: Covers = lambda dot: True,
    places: Iterable[tuple[int, Place]] = (),
    *,
    is_folded: bool = False,
) -> None:
    """Forget elements; missing ones are skipped.

    Args:
        sequence: the sequence to change.
        elements: the elements to forget.
        saw: returns whether the operation has seen a packed dot. These elements keep their order.
        places: new places for elements that lose their parent, or have lost it before.
        is_folded: whether `settle` may have been called. The operation then changes no order, and the tree is not known
            well enough to find a place in it.
    """
    lost, places = _indexes(sequence, elements), list(places)
    if not (lost or places):
        return
    kept = [part for run in sequence.runs() for part in _without(run, lost.get(run.start, []))]
    # A parent that `settle` has forgotten still exists at other replicas, so its children must stay where they are.
    staying = {run.start for run in sequence.runs() if run.clock and sequence.run_of(run.parent) is None}
    sequence.rebuild(joined(kept))
    rehung = _rehang(sequence, places, is_folded=is_folded)
    staying.update(run.start for run in rehung)
    unsettled = (run for run in sequence.runs() if run.clock and run.start not in staying)
    orphans = [run for run in unsettled if sequence.run_of(run.parent) is None]
    if is_folded and rehung:
        find_origins(sequence)
    moving = [] if is_folded else rehung
    if orphans or moving:
        move_to_start(sequence, orphans, lambda orphan, _settled: saw(dot_of(orphan.start)), moving)


def _indexes(sequence: RunSequence, elements: Iterable[Range]) -> dict[int, list[tuple[int, int]]]:
    """Return the places of elements as (first index, end), by the start of their run."""
    found: dict[int, list[tuple[int, int]]] = {}
    for each in elements:
        for run, start, stop in sequence.parts_of(each):
            found.setdefault(run.start, []).append((start, stop))
    return found


def _rehang(sequence: RunSequence, places: list[tuple[int, Place]], *, is_folded: bool) -> list[Run]:
    """Give elements that have lost their parents new ones, and return their runs."""
    rehung: list[Run] = []
    for element, place in places:
        run = sequence.run_of(element)
        if run is None or run.start != element or not run.clock:
            continue
        has_parent = run.parent != START and sequence.run_of(run.parent) is not None
        is_settled_away = is_folded and sequence.run_of(place.parent) is None
        if not has_parent and (is_settled_away or can_hang(run, place.parent, sequence)):
            hang(run, place)
            rehung.append(run)
    return rehung


def _top_of_tree(sequence: RunSequence, kept: dict[int, int], covers: Covers) -> Iterator[Range]:
    """Yield the first child of the start while it is deleted, and its children can take its place.

    Children of the start are ordered from the newest to the oldest. Right children are in this order already, and they
    are newer than the siblings after their parent. Left children are not, so one can only move if it has no sibling.
    """
    children = _children(sequence, kept)
    below = children.get(START)
    while below:
        run = below[0]
        count = min(_count_gone(run, covers), kept[run.start])
        below = children.get(run.start, [])
        moved = [child.start for child in below]
        if count < kept[run.start]:
            moved.append(run.start + count * run.step)
        keeps_order = all(child.hangs_right for child in below) or len(below) == kept[run.start] == 1
        # An insertion at the start only stays in front of the moved elements if it has seen them, and so is newer.
        if not (count and keeps_order and all(covers(dot_of(element)) for element in moved)):
            return
        yield Range(run.start, run.step, count)
        if count < kept[run.start]:
            return


def _children(sequence: RunSequence, kept: dict[int, int]) -> dict[int, list[Run]]:
    """Return the kept runs in document order, by the start of their parent's run; nothing if a parent is unknown."""
    children: dict[int, list[Run]] = {}
    for run in sequence.runs():
        holder = sequence.run_of(run.parent)
        if holder is None:
            return {}
        if run.start in kept:
            children.setdefault(holder.start, []).append(run)
    return children


def _count_gone(run: Run, covers: Covers) -> int:
    """Return how many elements at the beginning of a run every replica knows to be deleted."""
    return sum(piece.length for piece in takewhile(lambda piece: is_gone(piece, covers), cut(run, covers)))


def _count_unsure(run: Run, covers: Covers) -> int:
    """Return how many elements at the beginning of a deleted run must stay: a replica may not know their deletion."""
    stay = run.length
    for piece in reversed(cut(run, covers)):
        if not is_gone(piece, covers):
            break
        stay -= piece.length
    return stay


def _without(run: Run, lost: list[tuple[int, int]]) -> list[Run]:
    if not lost:
        return [run]
    parts: list[Run] = []
    start = 0
    for first, after in sorted(lost):
        if start < first:
            parts.append(run.part(start, first))
        start = max(start, after)
    if start < run.length:
        parts.append(run.part(start, run.length))
    return parts


def _age(run: Run) -> tuple[int, int]:
    return run.clock, run.start
