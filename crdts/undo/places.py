"""Find the elements of a text or list, and the places to which deleted ones return."""
# ruff: noqa: SLF001 - this package is a part of the types

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Any, Final

from crdts.runs.cursor import Element, element_in, latest_in, portable
from crdts.runs.returning import Homes, is_returned
from crdts.sequence import RGA
from crdts.text import Text
from crdts.undo.names import Path, Reverting

LEAD_MAX: Final = 8
"""The most operations that an undo makes at one place only to be newer than concurrent undos."""


class Places:
    """Finds the elements of a `Text` or `RGA` by their portable identities, and changes it."""

    def __init__(self, value: Any) -> None:
        self.value = value

    @property
    def sequence(self) -> Any:
        """The `Text` or `RGA` with the elements."""
        return self.value

    def skipped(self) -> list[int]:
        """Return, in order, the indexes of the visible elements that the value does not show."""
        sequence = self.sequence
        return sequence._moves.hidden(sequence._runs) if isinstance(sequence, RGA) else []

    def shown(self) -> list[int]:
        """Return the elements that the value shows."""
        elements = [
            each for run in self.sequence._runs.runs() if run.visible for each in range(run.start, run.end, run.step)
        ]
        for index in reversed(self.skipped()):
            del elements[index]
        return elements

    def find(self, element: Element) -> tuple[int, bool] | None:
        """Return how many shown elements are before an element, and whether it is shown; None if it is forgotten."""
        runs = self.sequence._runs
        own = element_in(runs, element)
        if own is None:
            return None
        index, skipped = runs.index_of(own), self.skipped()
        return index - bisect_left(skipped, index), runs.is_visible(own) and index not in skipped

    def index_of_item(self, item: Element) -> int | None:
        """Return the index of an item, wherever it was moved; None if it is not shown."""
        sequence, elements = self.sequence, [item]
        if isinstance(sequence, RGA) and (own := element_in(sequence._runs, item, must_exist=False)) is not None:
            elements = [portable(each, sequence._runs.replica_ids) for each in sequence._moves.elements_of(own)]
        return next((found[0] for found in map(self.find, elements) if found and found[1]), None)

    def element_at(self, index: int) -> Element:
        """Return the element that is shown at an index."""
        for skipped in self.skipped():
            index += skipped <= index
        runs = self.sequence._runs
        return portable(runs.element_at(index), runs.replica_ids)

    def insert(
        self, index: int, contents: list[Any], tag: int, path: Path, reverting: Reverting, *, hangs_right: bool
    ) -> None:
        """Insert the contents of deleted elements, whose tags count up from `tag`."""
        for offset, content in enumerate(["".join(contents)] if isinstance(self.value, Text) else contents):
            self.announce(tag + offset, hangs_right=hangs_right or offset > 0)
            self.insert_one(index + offset, content, path, reverting)

    def insert_one(self, index: int, content: Any, path: Path, reverting: Reverting) -> None:
        """Insert a string or an item."""
        self.value.insert(index, content)

    def announce(self, tag: int, *, hangs_right: bool) -> None:
        """Choose the tag and the side of the next insertion or move."""
        self.sequence._announce(self.value._clock.draft("").counter, tag, hangs_right=hangs_right)

    def delete_again(self, trace: Element) -> None:
        """Make an operation that changes nothing, unless tidying has left no way to name a trace."""
        if (own := element_in(self.sequence._runs, trace, must_exist=False)) is not None:
            self._delete_again(own)

    def _delete_again(self, own: int) -> None:
        self.value._delete_again(own)

    def delete(self, indexes: list[int]) -> None:
        """Delete the elements at some indexes, which are in order."""
        if not isinstance(self.value, Text):
            for index in reversed(indexes):
                self.value.delete(index)
            return
        stretches = [[index for _, index in each] for _, each in groupby(enumerate(indexes), lambda at: at[1] - at[0])]
        for stretch in reversed(stretches):
            self.value.delete(stretch[0], len(stretch))


class Survey:
    """Finds where deleted elements belong. The value must not change while this object is in use."""

    def __init__(self, places: Places) -> None:
        self.places = places
        self.runs = places.sequence._runs
        self.homes, self._skipped = Homes(self.runs), places.skipped()

    def find(self, element: Element) -> tuple[int, bool] | None:
        """Like `Places.find`, but follow the undos of all replicas."""
        own = latest_in(self.runs, self.homes, element)
        if own is None:
            return None
        index = self.homes.index_of(own)
        return self.shown_index(index), self.runs.is_visible(own) and index not in self._skipped

    def has_home(self, element: Element) -> bool:
        """Return whether the first trace of a deleted element is left."""
        own = element_in(self.runs, element)
        return own is not None and self.homes.is_known(own)

    def shown_index(self, index: int) -> int:
        """Return how many shown elements are before the visible element at an index."""
        return index - bisect_left(self._skipped, index)

    def returned(self, indexes: Iterable[int]) -> Iterator[int]:
        """Yield the elements that an undo has inserted, among those that are shown at some indexes."""
        return filter(is_returned, (self.runs.element_at(self._visible_index(index)) for index in indexes))

    def find_all(self, elements: list[Element]) -> list[tuple[int, bool] | None]:
        """Do `find` for elements that were neighbours."""
        first = self.find(elements[0])
        if len(elements) == 1 or (first is not None and first == self.find(elements[-1])):
            return [first] * len(elements)
        return [self.find(element) for element in elements]

    def deleters_around(self, trace: Element, index: int) -> tuple[int, int]:
        """Do `Homes.deleters_around` for a trace that is left, and the index of a shown element."""
        own = element_in(self.runs, trace)
        assert own is not None
        return self.homes.deleters_around(own, self._visible_index(index))

    def hanging(self, index: int, before: int, after: int) -> tuple[bool, int]:
        """Return on which side an element hangs that returns at an index, and by how many operations it must lead.

        Other replicas may bring the stretches `before` and `after` it back at the same time. The last one hangs on the
        right neighbour, so it follows all others. The others hang on the left neighbour, where the newest comes first.
        So each leads by one operation for every stretch that must follow it there. That gives the right order if the
        replicas have seen equally many operations. `crdts.runs.swaps` shows why no choice is right in all cases.
        """
        has_right = self._visible_index(index) < len(self.runs)
        return (True, min(after - has_right, LEAD_MAX)) if after else (not (before and has_right), 0)

    def _visible_index(self, index: int) -> int:
        for skipped in self._skipped:
            index += skipped <= index
        return index
