"""Marks, and the spans into which they divide a text.

A *mark* gives a name a value between two anchors, and None takes the value away. An *anchor* is the place directly
before or after a character, which may be deleted. Where marks of one name overlap, the highest stamp wins (Litt, Lim,
Kleppmann and van Hardenberg, "Peritext: A CRDT for Collaborative Rich Text Editing", 2022).

A mark begins before its first character. It ends after its last one, or before the next one if it *grows*. A mark whose
anchor is forgotten has no effect; only a very late mark can meet that.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from heapq import heappop, heappush
from itertools import pairwise
from typing import Any, NamedTuple, Self

from crdts.causality.stamps import Stamp
from crdts.sequences.runs.cursor import Element, element_in
from crdts.sequences.runs.run import END, START
from crdts.sequences.runs.sequence import RunSequence

type Anchor = tuple[int, bool]
"""An element, and whether the place is after it."""

type Winners = Mapping[str, Stamp]
"""For each name, the mark that wins."""

_ENDS: tuple[Anchor, Anchor] = ((START, True), (END, False))


class Mark(NamedTuple):
    """A value for a name, from `first` on. It ends before `end` if it grows, else after it; None is the end of all."""

    name: str
    value: Any
    first: Element
    end: Element | None
    grows: bool


def divide(runs: RunSequence, marks: Mapping[Stamp, Mark]) -> tuple[list[Anchor], dict[Stamp, range]]:
    """Return the anchors of some marks in the order of the text, and for each mark the numbers of its spans."""
    bounds = {stamp: both for stamp, mark in marks.items() if (both := _anchors_of(runs, mark))}
    inner = {anchor for both in bounds.values() for anchor in both}.difference(_ENDS)
    run_numbers: dict[object, int] = {run: number for number, run in enumerate(runs.runs())} if inner else {}
    anchors = [_ENDS[0], *sorted(inner, key=lambda anchor: (run_numbers[runs.run_of(anchor[0])], anchor)), _ENDS[1]]
    numbers = {anchor: number for number, anchor in enumerate(anchors)}
    return anchors, {stamp: range(numbers[start], numbers[stop]) for stamp, (start, stop) in bounds.items()}


def winners_of(marks: Mapping[Stamp, Mark], numbers: Mapping[Stamp, range], count: int) -> list[Winners]:
    """Return the winners in each of some spans, given the numbers of the spans of each mark. It takes one pass."""
    stamps = sorted(numbers, reverse=True)
    beginning: dict[int, list[int]] = {}
    touched: dict[int, set[str]] = {}
    for age, stamp in enumerate(stamps):
        if spans := numbers[stamp]:
            beginning.setdefault(spans.start, []).append(age)
            touched.setdefault(spans.start, set()).add(marks[stamp].name)
            touched.setdefault(spans.stop, set()).add(marks[stamp].name)
    begun: dict[str, list[int]] = {}  # for each name a heap, with the newest mark first
    winners: dict[str, Stamp] = {}
    found: list[Winners] = []
    for number in range(count):
        for age in beginning.get(number, ()):
            heappush(begun.setdefault(marks[stamps[age]].name, []), age)
        for name in touched.get(number, ()):
            heap = begun[name]
            while heap and numbers[stamps[heap[0]]].stop <= number:
                heappop(heap)
            if heap:
                winners[name] = stamps[heap[0]]
            else:
                del winners[name]
        found.append(winners.copy())
    return found


class Spans:
    """The anchors of some marks in the order of the text, and the marks that win from each one to the next.

    Insertions and deletions do not change it, because no index is stored.

    Args:
        runs: The text.
        anchors: The first one is the start of the text, the last one its end.
        winners: Those of the span after each anchor. They are replaced, never changed, so copies share them.
    """

    __slots__ = ("_anchors", "_last", "_runs", "_winners")

    def __init__(self, runs: RunSequence, anchors: list[Anchor], winners: list[Winners]) -> None:
        self._runs, self._anchors, self._winners = runs, anchors, winners
        self._last = 0  # the span that was found last; the next edit is most likely there too

    @classmethod
    def of(cls, runs: RunSequence, marks: Mapping[Stamp, Mark]) -> Self:
        """Return the spans of some marks."""
        anchors, numbers = divide(runs, marks)
        return cls(runs, anchors, winners_of(marks, numbers, len(anchors)))

    def copy_for(self, runs: RunSequence) -> Self:
        """Return the spans for a copy of the text, which numbers the replicas in the same way."""
        return type(self)(runs, self._anchors.copy(), self._winners.copy())

    def add(self, stamp: Stamp, mark: Mark) -> None:
        """Add a mark."""
        both = _anchors_of(self._runs, mark)
        if both is None or not self._is_before(*both):
            return
        for number in range(self._divide_at(both[0]), self._divide_at(both[1])):
            winners = self._winners[number]
            if winners.get(mark.name, stamp) <= stamp:
                self._winners[number] = {**winners, mark.name: stamp}

    def at(self, index: int) -> Winners:
        """Return the marks that win at the visible character with an index; none if there is no such character."""
        return self.span_at(index)[0] if 0 <= index < len(self._runs) else {}

    def span_at(self, index: int) -> tuple[Winners, int]:
        """Return the marks that win at a visible character, and the index at which its span ends."""
        anchors, index_of, number = self._anchors, self._index_of, self._last
        stop = index_of(anchors[number + 1])
        if stop <= index:
            number += 1
            stop = index_of(anchors[number + 1])
            is_found = index < stop
        else:
            is_found = index_of(anchors[number]) <= index
            if not is_found and index_of(anchors[number - 1]) <= index:
                number, stop, is_found = number - 1, index_of(anchors[number]), True
        if not is_found:
            number = bisect_right(anchors, index, key=index_of) - 1
            stop = index_of(anchors[number + 1])
        self._last = number
        return self._winners[number], stop

    def __iter__(self) -> Iterator[tuple[int, int, Winners]]:
        """Yield the spans that have visible characters: their first index, the one after their last, their winners."""
        bounds = pairwise(map(self._index_of, self._anchors))
        return ((start, stop, each) for (start, stop), each in zip(bounds, self._winners, strict=False) if start < stop)

    def _index_of(self, anchor: Anchor) -> int:
        """Return how many visible characters are before an anchor."""
        element, is_after = anchor
        if element < 0:
            return 0 if element == START else len(self._runs)
        return self._runs.index_of(element) + (is_after and self._runs.is_visible(element))

    def _divide_at(self, anchor: Anchor) -> int:
        """Return the number of an anchor, and add it if it is new."""
        anchors = self._anchors
        number = bisect_left(anchors, self._index_of(anchor), key=self._index_of)
        if self._is_before(anchors[number], anchor):  # only deleted characters are between the two
            number = bisect_left(anchors, True, number, key=lambda each: not self._is_before(each, anchor))
        if anchors[number] != anchor:
            anchors.insert(number, anchor)
            self._winners.insert(number, self._winners[number - 1])
        return number

    def _is_before(self, one: Anchor, other: Anchor) -> bool:
        if one[0] == other[0]:
            return one[1] < other[1]
        if one[0] < 0 or other[0] < 0:
            return one[0] == START or other[0] == END
        return self._runs.has_in_order(one[0], other[0])


def _anchors_of(runs: RunSequence, mark: Mark) -> tuple[Anchor, Anchor] | None:
    """Return where a mark begins and ends; None if one of its characters is forgotten."""
    first = element_in(runs, mark.first)
    end = END if mark.end is None else element_in(runs, mark.end)
    if first is None or end is None:
        return None
    return (first, False), (end, end != END and not mark.grows)
