"""Forget chains of deleted elements: the element below a chain takes the place of the chain's first element.

    first ── deleted ── deleted ── last        becomes        first ── last

Each element of such a *bypassed* chain has one child. Afterwards a deleted element stays only if the tree branches at
it, or if its child is too new to take its place among its siblings. There are fewer of either than visible runs.

**Replicas agree**, whenever the operation is written. It names the new parent, which is an ancestor, and forgets all
elements between. So of an element's first parent and all its named parents, at most one still exists. The element hangs
on this one, or else on the start. That depends only on the set of operations, and a join can see it in the two states.

**The order stays** if the version is stable. Siblings are ordered by age, so the element must stay older than the next
newer sibling; insertions that are still to come have seen it, and are newer anyway. And no concurrent `tidy` may forget
the new parent. Such a `tidy` forgets only elements that are deleted here too, but it may know more of them to be
stable. So the new parent must be *fixed*: visible, or needed even if all deletions that are known here were stable.
"""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

from crdts.sequences.runs.run import START, Run, dot_of
from crdts.sequences.runs.sequence import Place, RunSequence, hang_on_start
from crdts.sequences.runs.settling import Covers, cut, is_gone
from crdts.sequences.runs.store import Range

type Age = tuple[int, str, int]


class Bypasses(NamedTuple):
    """Deleted elements to forget, and the new places of the elements below them; the start is not named."""

    forgotten: list[Range]
    places: dict[int, Place]


class _Parent(NamedTuple):
    """An element whose children are still to be visited.

    Attributes:
        element: its identity.
        is_fixed: whether no concurrent `tidy` can forget it.
        is_on_top: whether it is the start, or a `tidy` may move its children there; see `crdts.sequences.runs.tidying`.
    """

    element: int
    is_fixed: bool
    is_on_top: bool


def bypasses(kept: RunSequence, covers: Covers, most: int) -> Bypasses:
    """Return chains that can be forgotten together.

    Args:
        kept: a sequence without settled runs. A run whose parent is missing counts as a child of the start.
        covers: returns whether every replica has applied the operation of a packed dot.
        most: the maximum number of ranges to forget.
    """
    search = _Search(kept, covers, most)
    parents = [_Parent(START, is_fixed=True, is_on_top=True)]
    while parents and len(search.found.forgotten) < most:
        parents += search.visit(parents.pop())
    return search.found


class _Search:
    """The tree as pieces of runs. Other pieces hang only on the last element of a piece."""

    def __init__(self, sequence: RunSequence, covers: Covers, most: int) -> None:
        self.found = Bypasses([], {})
        self._age = sequence.key
        self._covers = covers
        self._most = most
        self._children: dict[int, list[Run]] = {}  # of each element, the newest first
        self._living: dict[int, list[Run]] = {}  # the children with a visible element in their subtree
        for piece in sorted(_pieces(sequence, covers), key=sequence.key, reverse=True):
            self._children.setdefault(piece.parent, []).append(piece)
            if piece.visible or _last(piece) in self._living:
                self._living.setdefault(piece.parent, []).append(piece)

    def visit(self, parent: _Parent) -> Iterator[_Parent]:
        """Bypass the chains that begin at the children of an element, and yield the elements to visit next."""
        newer: dict[bool, Age] = {}  # on each side, the age of the last sibling
        fixed: dict[bool, Age] = {}  # and that of the last one that every concurrent `tidy` has seen and must keep
        for child in self._children.get(parent.element, ()):
            side = child.hangs_right
            piece = self._bypass(child, Place(parent.element, side), newer.get(side)) if parent.is_fixed else child
            newer[side] = self._age(piece)
            is_on_top = parent.is_on_top and side not in fixed
            if piece.visible:
                is_fixed = True
            elif side in fixed and self._is_held_back(piece, fixed[side]):
                piece, is_fixed = self._first_of(piece), True
            else:
                is_fixed = self._is_fork(_last(piece), is_on_top=is_on_top)
            if is_fixed and (piece.visible or piece.length == 1) and self._covers(dot_of(piece.start)):
                fixed[side] = newer[side]
            yield _Parent(_last(piece), is_fixed, is_on_top and not is_fixed)

    def _bypass(self, piece: Run, place: Place, newer: Age | None) -> Run:
        """Forget as much as possible of the chain that begins with a piece, and return the piece that replaces it."""
        forgotten, first = self.found.forgotten, piece
        while len(forgotten) < self._most and is_gone(piece, self._covers):
            below = self._children.get(_last(piece), [])
            if len(below) == 1 and self._fits(below[0], newer):
                forgotten.append(Range(piece.start, piece.step, piece.length))
                piece = below[0]
                continue
            if count := self._count_fitting(piece, newer):
                forgotten.append(Range(piece.start, piece.step, count))
                piece = piece.part(count, piece.length)
            break
        if piece is not first and place.parent != START:
            self.found.places[piece.start] = place
        return piece

    def _fits(self, piece: Run, newer: Age | None) -> bool:
        """Return whether a piece would stay behind its newer sibling, and behind all insertions still to come."""
        return self._covers(dot_of(piece.start)) and (newer is None or self._age(piece) < newer)

    def _count_fitting(self, piece: Run, newer: Age | None) -> int:
        """Return how many elements after the first one of a piece could take its place."""
        later = range(1, piece.length)
        return bisect_left(later, True, key=lambda index: not self._fits(piece.part(index, index + 1), newer))

    def _is_held_back(self, piece: Run, sibling: Age) -> bool:
        """Return whether the first element of a piece is needed to keep visible elements behind a newer sibling."""
        living = self._living.get(_last(piece))
        return living is not None and self._age(piece.part(1, 2) if piece.length > 1 else living[0]) > sibling

    def _is_fork(self, element: int, *, is_on_top: bool) -> bool:
        """Return whether an element is needed to keep its children in order."""
        living = self._living.get(element, ())
        return len(living) > 1 and not (is_on_top and all(child.hangs_right for child in living))

    def _first_of(self, piece: Run) -> Run:
        """Make the first element of a piece a piece of its own."""
        if piece.length > 1:
            self._children[piece.start] = [piece.part(1, piece.length)]
        return piece.part(0, 1)


def _pieces(sequence: RunSequence, covers: Covers) -> Iterator[Run]:
    """Yield the runs, cut after each parent and wherever a deletion begins or ceases to be stable."""
    cuts: dict[int, set[int]] = {}
    for run in sequence.runs():
        holder = sequence.run_of(run.parent)
        if holder is None:
            hang_on_start(run)
        elif run.parent not in (START, _last(holder)):
            cuts.setdefault(holder.start, {0, holder.length}).add((run.parent - holder.start) // holder.step + 1)
    for run in sequence.runs():
        parts = [run.part(*ends) for ends in pairwise(sorted(cuts[run.start]))] if run.start in cuts else [run]
        for part in parts:
            yield from cut(part, covers) if part.deletions and part.length > 1 else (part,)


def _last(piece: Run) -> int:
    return piece.end - piece.step
