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
from collections.abc import Iterable, Iterator
from typing import Final

from crdts.causality.version_vector import COUNTER_MAX
from crdts.dots import INDEX_MASK
from crdts.runs.returning import Homes, first_name_hash, is_returned
from crdts.runs.run import COUNTER_STEP, OFFSET_STEP, Run, counter_of, dot_of, offset_of
from crdts.runs.settling import Covers
from crdts.runs.store import Range, RunStore

logger: Final = logging.getLogger("calliope.crdts")

UNSEEN_RUNS_MAX: Final = 200
"""How many of each replica's latest concurrent runs are searched for a double. All would take quadratic time."""

_REMEDY: Final = (
    "Nothing is lost, and all replicas agree. Read the text or list there, and correct its order by an edit"
)


def warn_of_swaps(sequence: RunStore, arrived: list[tuple[int, int]], saw: Covers) -> None:
    """Compare returned elements that have just arrived with those that have returned concurrently.

    Args:
        sequence: the sequence that contains them.
        arrived: the first and the last element of each visible stretch.
        saw: returns whether their source had seen a packed dot.
    """
    rivals = list(_returned_unseen(sequence, saw)) if arrived else []
    for first, last in arrived if rivals else ():
        if double := next(_doubles(sequence, first, last, rivals), None):
            logger.warning(
                "concurrent undos of %r and %r have brought the same deletion back twice, at indexes %d and %d. All "
                "replicas agree. Read the text or list there, and delete one copy",
                *(sequence.replica_ids[each & INDEX_MASK] for each in double),
                *sorted(map(sequence.index_of, double)),
            )
            return  # the two copies would also look like a swap
    homes = Homes(sequence)
    for first, last in arrived:
        for left, right in _concurrent_neighbours(sequence, first, last, saw):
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


def _returned_unseen(sequence: RunStore, saw: Covers) -> Iterator[Run]:
    """Yield the visible runs that concurrent undos have inserted. Runs that the source had seen take no time."""
    for replica in range(len(sequence.replica_ids)):
        element = (COUNTER_MAX + 1) * COUNTER_STEP + replica
        directory = sequence.directory(element, OFFSET_STEP)
        for _ in range(UNSEEN_RUNS_MAX):
            run = directory.last_before(element)
            if run is None or saw(dot_of(element := run.start)):
                break
            if run.visible and is_returned(element):
                yield run


def _doubles(sequence: RunStore, first: int, last: int, rivals: list[Run]) -> Iterator[tuple[int, int]]:
    """Yield elements of a stretch, each with an element of a rival that shows the same character or item."""
    if isinstance(rivals[0].content, str):
        for run in rivals:
            tag = max(offset_of(first), start := offset_of(run.start))
            if tag <= min(offset_of(last), start + run.length - 1):
                yield first + (tag - offset_of(first)) * OFFSET_STEP, run.start + (tag - start) * OFFSET_STEP
        return
    stretch = Range(first, OFFSET_STEP, offset_of(last) - offset_of(first) + 1)
    if items := dict(_items(sequence, (run for run, _, _ in sequence.parts_of(stretch) if run.visible))):
        yield from ((items[origin], element) for origin, element in _items(sequence, rivals) if origin in items)


def _items(sequence: RunStore, runs: Iterable[Run]) -> Iterator[tuple[int, int]]:
    """Yield `first_name_hash` and the element of each item of an `ORList`. An `RGA` doubles nothing, and has none."""
    for run in runs:
        dot = sequence.replica_ids[run.start & INDEX_MASK], counter_of(run.start)
        for offset, name in enumerate(run.content):
            if type(name) is tuple and name[:-1] == dot and type(name[2]) is int:
                yield first_name_hash(name), run.start + offset * OFFSET_STEP


def _concurrent_neighbours(sequence: RunStore, first: int, last: int, saw: Covers) -> Iterator[tuple[int, int]]:
    """Yield each end of a stretch with the nearest returned element, if only unseen elements lead up to that one."""
    for end, direction in ((first, -1), (last, 1)):
        index = sequence.index_of(end) + direction
        while 0 <= index < len(sequence) and not saw(dot_of(element := sequence.element_at(index))):
            if is_returned(element):
                yield (end, element) if direction > 0 else (element, end)
                break
            index += direction
