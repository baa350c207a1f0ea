"""Warns when undos have brought neighbouring deletions back in a wrong or unknown order, or one deletion twice.

No way of placing an undo can prevent a swap in all cases:

* Its parent must be visible to it. Its deletion may be stable, so another replica may have forgotten the trace. That
  replica would hang the text on the start: alone after `stabilize`, and with all others after a concurrent `tidy`.
* So a hole in the text has two places, to the right of its left neighbour and to the left of its right one. A hole at
  the end has one. With more concurrent undos than places, two are siblings.
* The order of siblings is that of their clocks, and every release must compute the same order. The undo that belongs
  next to the parent needs the higher clock. But the other replica may have made any number of changes meanwhile.

The undo cannot know whether another one is concurrent. So the replica that receives both compares them.
"""

import logging
from collections.abc import Iterator
from typing import Final

from crdts.dots import INDEX_MASK
from crdts.runs.doubles import doubles
from crdts.runs.returning import Homes, is_returned
from crdts.runs.run import dot_of
from crdts.runs.settling import Covers
from crdts.runs.store import Range, RunStore

logger: Final = logging.getLogger("calliope.crdts")

_REMEDY: Final = (
    "Nothing is lost, and all replicas agree. Read the text or list there, and correct its order by an edit"
)


def warn_of_swaps(sequence: RunStore, arrived: list[Range], saw: Covers) -> None:
    """Compare returned elements that have just arrived with those that have returned concurrently.

    Args:
        sequence: the sequence that contains them.
        arrived: the visible stretches that undos or moves have inserted.
        saw: returns whether their source had seen a packed dot.
    """
    twice = list(doubles(sequence, arrived, saw))
    for double in twice:
        logger.warning(
            "concurrent undos of %r and %r have brought the same deletion back twice, at indexes %d and %d. All "
            "replicas agree. Read the text or list there, and delete one copy",
            *(sequence.replica_ids[each & INDEX_MASK] for each in double),
            *sorted(map(sequence.index_of, double)),
        )
    if twice:
        return  # the two copies would also look like a swap
    homes = Homes(sequence)
    for first, step, length in (each for each in arrived if is_returned(each.start)):
        for left, right in _concurrent_neighbours(sequence, first, first + (length - 1) * step, saw):
            is_known = homes.is_known(left) and homes.is_known(right)
            if not (is_known and homes.are_in_order(left, right)):
                logger.warning(
                    "concurrent undos of %r and %r %s neighbouring deletions back in the wrong order, at index %d. %s",
                    sequence.replica_ids[left & INDEX_MASK],
                    sequence.replica_ids[right & INDEX_MASK],
                    "have brought" if is_known else "may have brought",
                    sequence.index_of(right),
                    _REMEDY,
                )
                return


def warn_of_guess(replica_id: str, index: int) -> None:
    """Say that an undo has guessed its place."""
    logger.warning(
        "an undo of %r may have brought a deletion back at the wrong place, near index %d: the order there is no "
        "longer known, because of tidying or of an earlier swap. %s",
        replica_id,
        index,
        _REMEDY,
    )


def _concurrent_neighbours(sequence: RunStore, first: int, last: int, saw: Covers) -> Iterator[tuple[int, int]]:
    """Yield each end of a stretch with the nearest returned element, if only unseen elements lead up to that one."""
    for end, direction in ((first, -1), (last, 1)):
        index = sequence.index_of(end) + direction
        while 0 <= index < len(sequence) and not saw(dot_of(element := sequence.element_at(index))):
            if is_returned(element):
                yield (end, element) if direction > 0 else (element, end)
                break
            index += direction
