"""A run: neighbouring elements of one replica with consecutive identities, stored as one record.

An element's identity is one integer: the counter of the operation that inserted it, its offset among the elements that
this operation inserted, and the place of its replica in the object's `ReplicaTable`. So the identities of one replica
sort in the order of its operations, and those of a run are an arithmetic progression. Its step is one offset if one
operation inserted the text, and one counter if the text was typed element by element. The dots that deleted the
elements of a run are progressions too: one dot for all if they were deleted at once, falling dots if the user held
down backspace.
"""

from bisect import bisect_left
from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final

from crdts.dots import FIRST, INDEX_BITS, INDEX_MASK

OFFSET_BITS: Final = 32
OFFSET_MASK: Final = (1 << OFFSET_BITS) - 1
OFFSET_STEP: Final = 1 << INDEX_BITS
COUNTER_STEP: Final = 1 << INDEX_BITS + OFFSET_BITS

START: Final = -1  # before everything: the left origin of elements without another one
END: Final = -2  # after everything: the right origin of elements without another one
SETTLED: Final = -3  # an origin that is no longer needed
SETTLED_CLOCK: Final = 0  # below every other clock: future operations are newer than all settled elements

RUN_LENGTH_MAX: Final = 512  # visible elements; limits how much an edit inside a run copies

type Deletion = tuple[int, int]  # the packed dot that deleted a run's first element; what it grows by: -FIRST, 0, FIRST


def identity(dot: int, offset: int) -> int:
    """Return the identity of an element that the operation of a packed dot inserted."""
    return (dot >> INDEX_BITS) * COUNTER_STEP + offset * OFFSET_STEP + (dot & INDEX_MASK)


def dot_of(element: int) -> int:
    """Return the packed dot of the operation that inserted an element."""
    return element // COUNTER_STEP * FIRST + (element & INDEX_MASK)


def counter_of(element: int) -> int:
    """Return the counter of the operation that inserted an element."""
    return element // COUNTER_STEP


def offset_of(element: int) -> int:
    """Return an element's place among those that its operation inserted."""
    return element >> INDEX_BITS & OFFSET_MASK


class Run:
    """Elements that follow one another in the document, all visible or all deleted.

    Each element but the first hangs to the right of the one before it, in the tree that `RunSequence` describes.

    Attributes:
        start: the identity of the first element.
        step: the difference between the identities of neighbours, COUNTER_STEP or OFFSET_STEP.
        length: the number of elements.
        visible: the number of elements that are not deleted: `length` or 0.
        content: the visible elements, a str or a tuple; None if they are deleted.
        clock: the clock of the first element's insertion; it grows with the counter from element to element.
        hangs_right: whether the first element is a right child of its left origin, else a left child of its right one.
        left_origin: the nearest element in whose right subtree the first element is.
        right_origin: the nearest element in whose left subtree the elements are.
        deletions: the deletions of the elements, at most one per replica, ordered by replica.
        above: the node of the tree that contains the run.
        previous: the run before this one in the document.
        next: the run after this one in the document.
    """

    __slots__ = (
        "above",
        "clock",
        "content",
        "deletions",
        "hangs_right",
        "left_origin",
        "length",
        "next",
        "previous",
        "right_origin",
        "start",
        "step",
        "visible",
    )

    above: Any
    previous: Any  # a Run, except before the very first one of a tree
    next: Run | None

    def __init__(
        self,
        start: int,
        step: int,
        length: int,
        content: Any,
        clock: int,
        *,
        hangs_right: bool,
        left_origin: int,
        right_origin: int,
        deletions: tuple[Deletion, ...] = (),
    ) -> None:
        self.start = start
        self.step = step
        self.length = length
        self.visible = 0 if content is None else length
        self.content = content
        self.clock = clock
        self.hangs_right = hangs_right
        self.left_origin = left_origin
        self.right_origin = right_origin
        self.deletions = deletions
        self.previous = self.next = self.above = None

    @property
    def end(self) -> int:
        """The identity that the next element of the run would have."""
        return self.start + self.length * self.step

    @property
    def parent(self) -> int:
        """The parent of the first element in the tree."""
        return self.left_origin if self.hangs_right else self.right_origin

    def holds(self, element: int) -> bool:
        """Return whether the run contains an element. The element must have the same replica, and not be before it."""
        steps, rest = divmod(element - self.start, self.step)
        return steps < self.length and not rest

    def clock_at(self, index: int) -> int:
        """Return the clock of an element's insertion."""
        return self.clock + index if self.clock and self.step == COUNTER_STEP else self.clock

    def part(self, start: int, stop: int) -> Run:
        """Return the elements from `start` to `stop` as a new run that belongs to no document."""
        hangs_right, left_origin = self.hangs_right, self.left_origin
        if start:
            hangs_right, left_origin = True, self.start + (start - 1) * self.step
        return Run(
            self.start + start * self.step,
            self.step,
            stop - start,
            None if self.content is None else self.content[start:stop],
            self.clock_at(start),
            hangs_right=hangs_right,
            left_origin=left_origin,
            right_origin=self.right_origin,
            deletions=self.deletions_of(start, stop) if self.deletions else (),
        )

    def deletions_of(self, start: int, stop: int) -> tuple[Deletion, ...]:
        """Return the deletions of the elements from `start` to `stop`."""
        single = stop - start == 1
        return tuple([(first + start * growth, 0 if single else growth) for first, growth in self.deletions])

    def count_leading(self, covers: Callable[[int], bool]) -> int:
        """Return how many elements at the beginning have covered dots. No covered dot may follow an uncovered one."""
        dot = dot_of(self.start)
        if not covers(dot):
            return 0
        last = self.length - 1
        if self.step == OFFSET_STEP or covers(dot + last * FIRST):
            return self.length
        return bisect_left(range(last), True, key=lambda index: not covers(dot + index * FIRST))

    def delete(self, deletion: Deletion) -> None:
        """Delete the elements, or record one more deletion of them; each replica's first deletion is kept."""
        self.visible, self.content = 0, None
        if all((first ^ deletion[0]) & INDEX_MASK for first, _ in self.deletions):
            self.deletions = tuple(sorted((*self.deletions, deletion), key=by_replica))

    def settle(self) -> None:
        """Forget the place of the elements in the tree."""
        self.clock, self.hangs_right, self.left_origin, self.right_origin = SETTLED_CLOCK, True, SETTLED, SETTLED

    def shorten(self, length: int) -> None:
        """Remove the elements from `length` on."""
        if self.deletions:
            self.deletions = self.deletions_of(0, length)
        self.length = length
        if self.visible:
            self.visible = length
            self.content = self.content[:length]

    def absorb(self, following: Run) -> None:
        """Append the elements of a run that continues this one."""
        if self.deletions:
            self.deletions = joined_deletions(self, following) or ()
        else:
            self.content += following.content
        self.length += following.length
        self.visible += following.visible

    def is_continued_by(self, other: Run) -> bool:
        """Return whether this run and the next one in the document can be joined, apart from their length."""
        if self.start + self.length * self.step != other.start or self.step != other.step:
            return False
        if self.clock_at(self.length) != other.clock:
            return False
        if self.clock and not (other.hangs_right and other.left_origin == other.start - other.step):
            return False
        if self.deletions:
            return joined_deletions(self, other) is not None
        return not other.deletions


type Row = tuple[Any, ...]
"""A run as a tuple, the content first."""

row_of: Final[Callable[[Run], Row]] = attrgetter(
    "content", "start", "step", "length", "visible", "clock", "hangs_right", "left_origin", "right_origin", "deletions"
)


def runs_of(rows: list[Row]) -> list[Run]:
    """Return new runs for rows. `RunTree.rebuild` must link them."""
    runs = list(map(Run.__new__, [Run] * len(rows)))
    for run, row in zip(runs, rows, strict=True):
        (
            run.content,
            run.start,
            run.step,
            run.length,
            run.visible,
            run.clock,
            run.hangs_right,
            run.left_origin,
            run.right_origin,
            run.deletions,
        ) = row
    return runs


def joined_deletions(run: Run, following: Run) -> tuple[Deletion, ...] | None:
    """Return the deletions of two neighbouring deleted runs as those of one run, or None if that is impossible."""
    joined: list[Deletion] = []
    if len(run.deletions) != len(following.deletions):
        return None
    for (first, growth), (following_first, following_growth) in zip(run.deletions, following.deletions, strict=True):
        grown = following_first - first
        if run.length == 1:
            growth = grown
        if growth not in (-FIRST, 0, FIRST) or grown != growth * run.length:
            return None
        if following.length > 1 and following_growth != growth:
            return None
        joined.append((first, growth))
    return tuple(joined)


def by_replica(deletion: Deletion) -> int:
    """Return the sort key for the deletions of a run."""
    return deletion[0] & INDEX_MASK
