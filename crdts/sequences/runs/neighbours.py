"""Finds the place for an insertion of an older copy, if the element on which it hangs was deleted meanwhile.

Other replicas can forget a deleted element at any time, and this replica may have done so already. But the copy still
knows what came before the insertion. So the insertion hangs on the nearest of these elements that is still visible.
"""

from collections.abc import Iterable, Iterator

from crdts.dots import INDEX_MASK
from crdts.sequences.runs.arguments import Renumber
from crdts.sequences.runs.run import COUNTER_STEP, START, counter_of, dot_of
from crdts.sequences.runs.sequence import RunSequence
from crdts.sequences.runs.settling import Covers


def left_neighbour(
    sequence: RunSequence, copies: Iterable[RunSequence], element: int, renumber: Renumber, saw: Covers
) -> int | None:
    """Return the last element before an element of a copy that is visible in both, or START; None if it is unknown.

    Args:
        sequence: the sequence that adopts the operations of the copy.
        copies: all sequences of this type in the copy, after all of its operations.
        element: the element, by its identity in the copy.
        renumber: returns the new counter of an operation of the copy's replica.
        saw: returns whether the insertion has seen a packed dot.
    """
    found = set()
    for copy in copies:
        if copy.run_of(element) is not None:
            earlier = _before(element, copy, sequence, renumber)
            found.add(next((each for each in earlier if sequence.is_visible(each) and saw(dot_of(each))), START))
    if len(found) > 1:  # one operation on a map has given the same identity to elements of several sequences
        found.discard(START)
    return found.pop() if len(found) == 1 else None


def _before(element: int, copy: RunSequence, sequence: RunSequence, renumber: Renumber) -> Iterator[int]:
    """Yield the visible elements before an element of a copy, the nearest first, by their identities in a sequence."""
    indexes = {replica_id: index for index, replica_id in enumerate(sequence.replica_ids)}
    run = holder = copy.run_of(element)
    while run is not None and run.start != START:
        theirs = run.start & INDEX_MASK
        ours = indexes.get(copy.replica_ids[theirs])
        if run.visible and ours is not None:
            for each in reversed(range(run.start, element if run is holder else run.end, run.step)):
                shift = 0 if theirs else renumber(counter_of(each)) - counter_of(each)
                yield each - theirs + ours + shift * COUNTER_STEP
        run = run.previous
