"""Find the smallest changes that turn one text, or one tuple, into another.

This uses Myers' algorithm ("An O(ND) Difference Algorithm and Its Variations", 1986). Its time grows with the square of
the number of differences. If there are too many, both texts are divided at passages that occur in both, and only once
in the new text, and the pieces are compared one by one. The result is then correct but perhaps not the smallest.
"""

from bisect import bisect_left
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

DIFFERENCES_MAX: Final = 256
"""The maximum number of differing elements. With more, both texts are divided, or a piece is replaced as a whole."""

PASSAGE_LENGTH: Final = 16
"""The minimum length of a passage at which the texts are divided."""


class Edit[S: (str, tuple[Any, ...])](NamedTuple):
    """A replacement of `old[start:stop]`."""

    start: int
    stop: int
    text: S


class _Passage(NamedTuple):
    """An equal part: where it is in the old text and in the new one, and its length."""

    old: int
    new: int
    length: int


def edits_between[S: (str, tuple[Any, ...])](old: S, new: S, passage_length: int = PASSAGE_LENGTH) -> list[Edit[S]]:
    """Return the replacements that turn `old` into `new`, in their order; positions are those in `old`."""
    return list(_edits(old, new, 0, passage_length))


def one_edit_between[S: (str, tuple[Any, ...])](old: S, new: S) -> Edit[S]:
    """Return the replacement of everything between the equal beginnings and the equal ends."""
    skipped = _count_equal(old, 0, new, 0)
    kept = _count_equal_at_end(old[skipped:], new[skipped:])
    return Edit(skipped, len(old) - kept, new[skipped : len(new) - kept])


def _edits[S: (str, tuple[Any, ...])](old: S, new: S, start: int, passage_length: int) -> Iterator[Edit[S]]:
    """Yield the edits between two texts. `start` is the position of `old` in the whole old text.

    With a `passage_length` of 0, the texts are not divided.
    """
    skipped, stop, new = one_edit_between(old, new)
    old, start = old[skipped:stop], start + skipped
    differences = _differences(old, new) if old and new else None
    if differences is not None:
        for first, last, new_first, new_last in differences:
            yield Edit(start + first, start + last, new[new_first:new_last])
    elif old and new and passage_length:
        yield from _divided(old, new, start, passage_length)
    elif old or new:
        yield Edit(start, start + len(old), new)


def _divided[S: (str, tuple[Any, ...])](old: S, new: S, start: int, passage_length: int) -> Iterator[Edit[S]]:
    place = other = 0
    for passage in [*_common_passages(old, new, passage_length), _Passage(len(old), len(new), 0)]:
        yield from _edits(old[place : passage.old], new[other : passage.new], start + place, 0)
        place, other = passage.old + passage.length, passage.new + passage.length


def _common_passages[S: (str, tuple[Any, ...])](old: S, new: S, shortest: int) -> list[_Passage]:
    """Return passages that both texts have, in their order in both."""
    places: dict[S, int] = {}
    for place in range(len(new) - shortest + 1):
        part = new[place : place + shortest]
        places[part] = -1 if part in places else place  # -1: it occurs repeatedly
    found: list[_Passage] = []
    place = 0
    while place <= len(old) - shortest:
        other = places.get(old[place : place + shortest], -1)
        length = _count_equal(old, place, new, other) if other >= 0 else 0
        if length:
            found.append(_Passage(place, other, length))
        place += length or 1
    return _ascending(found)


def _ascending(passages: list[_Passage]) -> list[_Passage]:
    """Return as many of the passages as possible that do not cross or overlap in the new text."""
    ends: list[int] = []  # of the best chain of each length, where it ends in the new text
    chains: list[list[int]] = []  # for each length, the indexes of the passages that ended a chain of it
    previous: list[int] = []
    for index, passage in enumerate(passages):
        length = bisect_left(ends, passage.new + 1)
        previous.append(chains[length - 1][-1] if length else -1)
        end = passage.new + passage.length
        if length == len(ends):
            ends.append(end)
            chains.append([index])
        elif end < ends[length]:
            ends[length] = end
            chains[length].append(index)
    chain: list[_Passage] = []
    last = chains[-1][-1] if chains else -1
    while last >= 0:
        chain.append(passages[last])
        last = previous[last]
    return chain[::-1]


def _differences[S: (str, tuple[Any, ...])](old: S, new: S) -> list[tuple[int, int, int, int]] | None:
    """Return the differences as (start, stop) in both texts, or None if more than `DIFFERENCES_MAX` elements differ.

    `reached[k]` is the furthest place in `old` on the diagonal k (the place in `old` minus that in `new`) that `count`
    deletions and insertions can reach.
    """
    if abs(len(old) - len(new)) > DIFFERENCES_MAX:
        return None
    reached = {1: 0}
    history: list[dict[int, int]] = []
    for count in range(DIFFERENCES_MAX + 1):
        history.append(reached)
        reached = dict(reached)
        for diagonal in range(-count, count + 1, 2):
            is_insertion = _is_insertion(reached, diagonal, count)
            place = reached[diagonal + 1] if is_insertion else reached[diagonal - 1] + 1
            other = place - diagonal
            if place < len(old) and 0 <= other < len(new) and old[place] == new[other]:
                place += _count_equal(old, place, new, other)
            reached[diagonal] = place
            if place >= len(old) and place - diagonal >= len(new):
                return _traced(history, len(old), len(new))
    return None


def _is_insertion(reached: dict[int, int], diagonal: int, count: int) -> bool:
    """Return whether the best path to a diagonal ends with an insertion, not with a deletion."""
    return diagonal == -count or (diagonal != count and reached[diagonal - 1] < reached[diagonal + 1])


def _traced(history: list[dict[int, int]], place: int, other: int) -> list[tuple[int, int, int, int]]:
    """Return the differences on the path that `_differences` found; it is followed from its end to its start."""
    found: list[tuple[int, int, int, int]] = []
    for count in range(len(history) - 1, 0, -1):
        diagonal = place - other
        is_insertion = _is_insertion(history[count], diagonal, count)
        diagonal += 1 if is_insertion else -1
        place = history[count][diagonal]
        other = place - diagonal
        stop, new_stop = (place, other + 1) if is_insertion else (place + 1, other)
        if found and (found[-1][0], found[-1][2]) == (stop, new_stop):
            _, stop, _, new_stop = found.pop()
        found.append((place, stop, other, new_stop))
    return found[::-1]


def _count_equal[S: (str, tuple[Any, ...])](old: S, place: int, new: S, other: int) -> int:
    """Return how many elements are equal from two places on. It compares slices, which runs at the speed of C."""
    count, size = 0, PASSAGE_LENGTH
    longest = min(len(old) - place, len(new) - other)
    while size and count < longest:
        if old[place + count : place + count + size] == new[other + count : other + count + size]:
            count += size
            size *= 2
        else:
            size //= 2
    return min(count, longest)


def _count_equal_at_end[S: (str, tuple[Any, ...])](old: S, new: S) -> int:
    """Return how many of the last elements are equal."""
    count, size = 0, PASSAGE_LENGTH
    longest = min(len(old), len(new))
    while size and count < longest:
        size = min(size, longest - count)
        if old[len(old) - count - size : len(old) - count] == new[len(new) - count - size : len(new) - count]:
            count += size
            size *= 2
        else:
            size //= 2
    return count
