"""Moves in a list. Moving an item deletes one element and inserts another; this module knows which are the same item.

If replicas move an item concurrently, each inserts one element. All of these stay in the runs, and the list shows the
one whose move had seen the most operations. The others are *hidden* until a replica that has seen them moves or deletes
the item, which deletes them all. So an item is never shown twice, and its place depends only on the operations seen
(Kleppmann, "Moving Elements in List CRDTs", 2020).

The name of an item is the identity of its first element, even after that element was forgotten.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from crdts.causality.version_vector import COUNTER_MAX
from crdts.causality.wire import expect
from crdts.dots import INDEX_MASK, Decoder, Encoder
from crdts.sequences.runs.run import OFFSET_MASK, dot_of, identity, offset_of
from crdts.sequences.runs.sequence import RunSequence
from crdts.sequences.runs.store import Range


class Moved(NamedTuple):
    """An element that a move inserted.

    Attributes:
        item: the identity of the item's first element.
        clock: how many operations the move had seen, itself included.
    """

    item: int
    clock: int


class Moves:
    """The visible elements that moves inserted."""

    __slots__ = ("_elements", "_moved")

    def __init__(self) -> None:
        self._moved: dict[int, Moved] = {}
        self._elements: dict[int, tuple[int, ...]] = {}  # of each item

    def __bool__(self) -> bool:
        return bool(self._moved)

    def items(self) -> Iterator[tuple[int, Moved]]:
        """Yield the elements with their moves."""
        return iter(self._moved.items())

    def item_of(self, element: int) -> int:
        """Return the name of an element's item."""
        return self._moved[element].item if element in self._moved else element

    def elements_of(self, element: int) -> tuple[int, ...]:
        """Return all visible elements of the same item as an element."""
        return self._elements.get(self.item_of(element), (element,))

    def add(self, element: int, moved: Moved) -> None:
        """Add an element that a move has inserted."""
        if element not in self._moved:
            self._moved[element] = moved
            self._elements[moved.item] = (*self._elements.get(moved.item, ()), element)

    def drop(self, elements: Range) -> None:
        """Forget deleted elements."""
        start, step, length = elements
        gone = range(start, start + length * step, step)
        for element in [each for each in self._moved if each in gone] if length > len(self._moved) else gone:
            self._drop(element)

    def keep_visible(self, sequence: RunSequence) -> None:
        """Forget all elements that are no longer visible."""
        for element in [element for element in self._moved if not sequence.is_visible(element)]:
            self._drop(element)

    def hidden(self, sequence: RunSequence) -> list[int]:
        """Return, in order, the indexes of the hidden elements: the list shows their items at another place."""
        contested = (
            [elements for elements in self._elements.values() if len(elements) > 1] if self._is_contested else []
        )
        shown = {max(elements, key=self._rank(sequence.replica_ids)) for elements in contested}
        return sorted(
            sequence.index_of(element) for elements in contested for element in elements if element not in shown
        )

    @property
    def _is_contested(self) -> bool:
        return len(self._elements) < len(self._moved)

    def _rank(self, replica_ids: list[str]) -> Callable[[int], tuple[int, str, int]]:
        return lambda element: (self._moved[element].clock, replica_ids[element & INDEX_MASK], element)

    def _drop(self, element: int) -> None:
        moved = self._moved.pop(element, None)
        if moved is not None:
            left = tuple(each for each in self._elements[moved.item] if each != element)
            if left:
                self._elements[moved.item] = left
            else:
                del self._elements[moved.item]


def dump_moves(moves: Moves, encoder: Encoder) -> tuple[Any, ...]:
    """Return the plain form: for each element its dot and offset, those of its item, and the clock."""
    return tuple(
        sorted(
            (*_dump_element(element, encoder), *_dump_element(moved.item, encoder), moved.clock)
            for element, moved in moves.items()
        )
    )


def load_moves(moves: Moves, plain: Any, decoder: Decoder, sequence: RunSequence) -> None:
    """Load and check what `dump_moves` returned."""
    expect(type(plain) is tuple and len(plain) > 0, "moves")
    for item in plain:
        expect(type(item) is tuple and len(item) == 5, "an element, an item and a clock")
        element, first = _load_element(item[:2], decoder), _load_element(item[2:4], decoder)
        expect(type(item[4]) is int and 0 < item[4] <= COUNTER_MAX, "a clock")
        expect(sequence.is_visible(element), "a visible element")
        moves.add(element, Moved(first, item[4]))


def _dump_element(element: int, encoder: Encoder) -> Iterable[Any]:
    return encoder.dots(dot_of(element)), offset_of(element)


def _load_element(plain: Any, decoder: Decoder) -> int:
    expect(type(plain[1]) is int and 0 <= plain[1] <= OFFSET_MASK, "an offset")
    return identity(decoder.dot(plain[0]), plain[1])
