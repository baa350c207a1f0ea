"""Turns the difference between two lists into changes of an `RGA`.

An item that both lists have is moved, and not deleted and inserted again. Otherwise two replicas that sort one list
would each insert a copy.
"""

from collections import defaultdict, deque
from collections.abc import Hashable, Sequence
from difflib import SequenceMatcher
from typing import Any

from crdts import RGA

COMPARED_PAIRS_MAX = 40_000
"""Up to how many pairs of items two lists are compared exactly. In longer ones, frequent items can count as moved."""

_INSERTED = -1


def change_list(part: RGA[Any], before: Sequence[Hashable], after: Sequence[Hashable]) -> None:
    """Change an `RGA` that has the items `before`, so that it has those `after`."""
    shortest = min(len(before), len(after))
    head = next((index for index in range(shortest) if before[index] != after[index]), shortest)
    tail = next((count for count in range(shortest - head) if before[~count] != after[~count]), shortest - head)
    before, after = before[head : len(before) - tail], after[head : len(after) - tail]
    kept = _kept(before, after)
    moved = _moved(before, after, kept)
    shown = sorted([*kept.values(), *moved.values()])  # for each item of the `RGA`, its index in `before`
    for index in sorted(set(range(len(before))).difference(shown), reverse=True):
        part.delete(head + index)
    place = 0  # follows the last item that is at its place
    for index, item in enumerate(after):
        if index in kept:
            place = shown.index(kept[index], place)
        elif index in moved:
            source = shown.index(moved[index])
            place -= source < place
            shown.insert(place, shown.pop(source))
            if source != place:
                part.move(head + source, head + place)
        else:
            shown.insert(place, _INSERTED)
            part.insert(head + place, item)
        place += 1


def _kept(before: Sequence[Hashable], after: Sequence[Hashable]) -> dict[int, int]:
    """Return the earlier index of each item that can stay where it is, by its later index."""
    is_long = len(before) * len(after) > COMPARED_PAIRS_MAX
    blocks = SequenceMatcher(None, before, after, is_long).get_matching_blocks()
    return {later + offset: earlier + offset for earlier, later, length in blocks for offset in range(length)}


def _moved(before: Sequence[Hashable], after: Sequence[Hashable], kept: dict[int, int]) -> dict[int, int]:
    """Return the same for the other items that both lists have."""
    staying, free = set(kept.values()), defaultdict[Hashable, deque[int]](deque)
    for index, item in enumerate(before):
        if index not in staying:
            free[item].append(index)
    return {index: free[item].popleft() for index, item in enumerate(after) if index not in kept and free.get(item)}
