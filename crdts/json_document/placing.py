"""Finds where the new and the moved items of a list go among the stored ones.

A *gap* is a place between stored items, named by the index of the item after it. An item goes into the gap after its
predecessor. That is not enough for a stale form: a reworded string counts as removed and added, so the predecessor may
be gone. Therefore the items that have come are paired with those that have gone between the same neighbours.

These pairs decide only the order, never which items exist. So a wrong pair loses nothing.
"""

from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

from crdts.json_document.matching import Partners, unmoved


class ListChange(NamedTuple):
    """How a later list has come from `was`.

    Attributes:
        partners: The indexes in `was`, by the later indexes.
        in_place: The later indexes of the partners that have not moved.
        was_length: The length of `was`.
        length: The length of the later list.
    """

    partners: Partners
    in_place: set[int]
    was_length: int
    length: int

    @classmethod
    def of(cls, partners: Partners, was_length: int, length: int) -> ListChange:
        """Return the change that some partners describe."""
        return cls(partners, unmoved(partners), was_length, length)


class _Replacement(NamedTuple):
    """The indexes of the items that have gone and come between two unmoved items, and the later range between these."""

    gone: list[int]
    come: list[int]
    between: range


def gaps_of(ours: ListChange, theirs: ListChange | None) -> dict[int, int]:
    """Return the gap of each new or moved item, by its index in the new list.

    Args:
        ours: The change from `was` to the new list.
        theirs: The change from `was` to the stored list; None if `was` is the stored list.
    """
    after = range(1, ours.was_length + 1) if theirs is None else _gaps_after(theirs)
    chosen = {} if theirs is None else _gaps_of_replacements(ours, theirs)
    last = max(ours.in_place, default=-1)
    if theirs is not None and ours.partners.get(last, -1) == ours.was_length - 1:
        chosen[last + 1] = theirs.length  # appended items follow those that other writers have appended

    gaps, gap = dict[int, int](), 0
    for index in sorted({*range(ours.length)} - ours.in_place):
        if index in chosen:
            gap = chosen[index]
        elif index - 1 in ours.in_place:
            gap = after[ours.partners[index - 1]]
        gaps[index] = gap
    return gaps


def _gaps_after(theirs: ListChange) -> dict[int, int]:
    """Return the gap after each item of `was`, or after what other writers have put in its place."""
    return {earlier: stored + 1 for stored, earlier in theirs.partners.items()} | _gaps_of_gone(theirs)


def _gaps_of_replacements(ours: ListChange, theirs: ListChange) -> dict[int, int]:
    """Return the gaps of the new items that take the place of a removed one, unless another writer has moved that."""
    places = {theirs.partners[stored]: stored for stored in theirs.in_place} | _gaps_of_gone(theirs)
    pairs = (pair for gone, come, _ in _replacements(ours) for pair in zip(gone, come, strict=False))
    return {index: places[earlier] for earlier, index in pairs if earlier in places}


def _gaps_of_gone(theirs: ListChange) -> dict[int, int]:
    """Return a gap for each item of `was` that is no longer stored: after its replacement, or else where it was."""
    gaps = {}
    for gone, come, between in _replacements(theirs):
        # More items than have gone can be the rest of the list around an excerpt. So count from the known neighbour.
        is_at_end = between.stop == theirs.length
        nearest = come[-len(gone) :] if between.start == 0 and not is_at_end else come
        for number, earlier in enumerate(gone):
            gaps[earlier] = nearest[min(number, len(nearest) - 1)] + 1 if come else between.start
        if come and not is_at_end:  # the last item may have been split into several
            gaps[gone[-1]] = come[-1] + 1
    return gaps


def _replacements(change: ListChange) -> Iterator[_Replacement]:
    kept = {*change.partners.values()}
    neighbours = [(change.partners[later], later) for later in sorted(change.in_place)]
    for (was_start, start), (was_stop, stop) in pairwise([(-1, -1), *neighbours, (change.was_length, change.length)]):
        if gone := [earlier for earlier in range(was_start + 1, was_stop) if earlier not in kept]:
            between = range(start + 1, stop)
            yield _Replacement(gone, [later for later in between if later not in change.partners], between)
