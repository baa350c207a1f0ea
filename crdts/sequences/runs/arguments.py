"""The arguments of the operations of `RGA` and `Text`, as plain values.

An insertion is a tuple: its content; twice the offset of its first element, plus 1 if that element is a right child;
then the parent element. The start of the document is written as nothing. Any other parent is written as its counter;
its offset, which is left out if it is 0 and no replica id follows; and its replica id, which is left out if it is that
of the operation.

A deletion is a tuple of ranges. A range is a tuple: the counter of its first element; the offset of the first element,
only if one operation inserted all elements; the number of elements; and their replica id, unless it is that of the
operation.

A move is a tuple: a deletion, the insertion of one element, and a range with the first element of the moved item.

A `tidy` is a tuple of the ranges to forget. New places can follow. A place is a tuple: a range with one
element, a range with its new parent, and whether the element is a right child.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from crdts.causality.operation import Operation
from crdts.causality.version_vector import COUNTER_MAX
from crdts.causality.wire import check_replica_id, expect
from crdts.dots import INDEX_BITS, INDEX_MASK, ReplicaTable
from crdts.sequences.runs.run import COUNTER_STEP, OFFSET_MASK, OFFSET_STEP, START, counter_of, identity, offset_of
from crdts.sequences.runs.sequence import Place
from crdts.sequences.runs.store import Range

Renumber = Callable[[int], int]
FORGOTTEN = -4  # the parent of an insertion that names an element which its operation cannot have seen


def insertion(content: Any, offset: int, place: Place, replica_ids: list[str]) -> tuple[Any, ...]:
    """Return the argument of an insertion that was made here."""
    parent, hangs_right = place
    if parent == START:
        return content, offset * 2 + hangs_right
    replica = parent & INDEX_MASK
    if replica:
        return content, offset * 2 + hangs_right, counter_of(parent), offset_of(parent), replica_ids[replica]
    if parent & (OFFSET_MASK << INDEX_BITS):
        return content, offset * 2 + hangs_right, counter_of(parent), offset_of(parent)
    return content, offset * 2 + hangs_right, counter_of(parent)


def check_insertion(argument: Any, check_content: Callable[[Any], None]) -> None:
    """Reject a value that is not the argument of an insertion."""
    expect(type(argument) is tuple and 2 <= len(argument) <= 5, "a content, a side and what it hangs on")
    content, side, *parent = argument
    check_content(content)
    _check_number(side, 0, 2 * (OFFSET_MASK - len(content)) + 1)
    expect(bool(parent) or bool(side & 1), "nothing to the left of the start")
    for part, most in zip(parent, (COUNTER_MAX, OFFSET_MASK), strict=False):
        _check_number(part, 0, most)
    if len(parent) == 3:
        check_replica_id(parent[2])


def place_of(argument: Any, operation: Operation, table: ReplicaTable) -> Place:
    """Return the place of an insertion; its parent is FORGOTTEN if the operation cannot have seen the named element."""
    _, side, *parent = argument
    if not parent:
        return Place(START, True)
    counter, offset = (*parent, 0)[:2]
    replica_id = parent[2] if len(parent) == 3 else operation.replica_id
    is_own = counter == operation.counter and replica_id == operation.replica_id
    if not operation.saw(replica_id, counter) or (is_own and offset >= side // 2):
        return Place(FORGOTTEN, bool(side & 1))
    return Place(identity(counter << INDEX_BITS | table.index(replica_id), offset), bool(side & 1))


def renumbered_insertion(argument: Any, renumber: Renumber) -> Any:
    """Return the argument of an insertion with the counters of its own replica renumbered."""
    content, side, *parent = argument
    if len(parent) in (1, 2):
        parent[0] = renumber(parent[0])
    return (content, side, *parent)


def deletion(ranges: list[Range], replica_ids: list[str]) -> tuple[Any, ...]:
    """Return the argument of a deletion that was made here."""
    return tuple([_plain_range(elements, replica_ids) for elements in ranges])


def check_deletion(argument: Any) -> None:
    """Reject a value that is not the argument of a deletion."""
    expect(type(argument) is tuple and len(argument) > 0, "ranges")
    for plain in argument:
        expect(type(plain) is tuple and 2 <= len(plain) <= 4, "a range")
        numbers = plain
        if type(plain[-1]) is str:
            check_replica_id(plain[-1])
            numbers = plain[:-1]
        expect(len(numbers) in (2, 3), "a range")
        for number in numbers:
            _check_number(number, 0, COUNTER_MAX)
        expect(numbers[0] > 0 and numbers[-1] > 0, "counters and lengths from 1 on")
        most = COUNTER_MAX + 1 if len(numbers) == 2 else OFFSET_MASK
        expect(numbers[-2] + numbers[-1] <= most, "elements that can be")


def ranges_of(argument: Any, operation: Operation, table: ReplicaTable) -> Iterator[Range]:
    """Yield the ranges of a deletion. Ranges that its operation cannot have seen are left out."""
    for plain in argument:
        replica_id, numbers = operation.replica_id, plain
        if type(plain[-1]) is str:
            replica_id, numbers = plain[-1], plain[:-1]
        counter, length = numbers[0], numbers[-1]
        last = counter + length - 1 if len(numbers) == 2 else counter
        if operation.saw(replica_id, last):
            offset, step = (0, COUNTER_STEP) if len(numbers) == 2 else (numbers[1], OFFSET_STEP)
            yield Range(identity(counter << INDEX_BITS | table.index(replica_id), offset), step, length)


def renumbered_deletion(argument: Any, renumber: Renumber) -> Any:
    """Return the argument of a deletion with the counters of its own replica renumbered."""
    return tuple([each for plain in argument for each in _renumbered_range(plain, renumber)])


def check_move(argument: Any, check_content: Callable[[Any], None]) -> None:
    """Reject a value that is not the argument of a move."""
    expect(type(argument) is tuple and len(argument) == 3, "a deletion, an insertion and an item")
    check_deletion(argument[0])
    check_insertion(argument[1], check_content)
    expect(len(argument[1][0]) == 1, "one element to insert")
    check_deletion(argument[2:])


def renumbered_move(argument: Any, renumber: Renumber) -> Any:
    """Return the argument of a move with the counters of its own replica renumbered."""
    deleted, inserted, item = argument
    return (
        renumbered_deletion(deleted, renumber),
        renumbered_insertion(inserted, renumber),
        *renumbered_deletion((item,), renumber),
    )


def tidying(ranges: list[Range], places: Mapping[int, Place], replica_ids: list[str]) -> tuple[Any, ...]:
    """Return the argument of a `tidy` that was made here."""

    def plain(element: int) -> tuple[Any, ...]:
        return _plain_range(Range(element, OFFSET_STEP, 1), replica_ids)

    named = [(plain(element), plain(place.parent), place.hangs_right) for element, place in places.items()]
    return *deletion(ranges, replica_ids), *named


def check_tidying(argument: Any) -> None:
    """Reject a value that is not the argument of a `tidy`."""
    expect(type(argument) is tuple, "ranges and places")
    for plain in argument:
        if _is_place(plain):
            expect(len(plain) == 3 and type(plain[2]) is bool, "an element, its parent and a side")
            check_deletion(plain[:2])
        else:
            check_deletion((plain,))


def forgotten_by(argument: Any, operation: Operation, table: ReplicaTable) -> Iterator[Range]:
    """Yield the ranges of a `tidy`; see `ranges_of`."""
    return ranges_of([plain for plain in argument if not _is_place(plain)], operation, table)


def places_of(argument: Any, operation: Operation, table: ReplicaTable) -> Iterator[tuple[int, Place]]:
    """Yield the elements to which a `tidy` gives new places. Those that it cannot have seen are left out."""
    for plain in filter(_is_place, argument):
        named = [elements.start for elements in ranges_of(plain[:2], operation, table)]
        if len(named) == 2:
            yield named[0], Place(named[1], plain[2])


def renumbered_tidying(argument: Any, renumber: Renumber) -> Any:
    """Return the argument of a copy's `tidy`; nothing if it names places, because the copy's tree may be different."""
    return () if any(map(_is_place, argument)) else renumbered_deletion(argument, renumber)


def _is_place(plain: Any) -> bool:
    return type(plain) is tuple and len(plain) > 0 and type(plain[0]) is tuple


def _plain_range(elements: Range, replica_ids: list[str]) -> tuple[Any, ...]:
    start, step, length = elements
    replica = start & INDEX_MASK
    whose = (replica_ids[replica],) if replica else ()
    if step == COUNTER_STEP:
        return counter_of(start), length, *whose
    return counter_of(start), offset_of(start), length, *whose


def _renumbered_range(plain: Any, renumber: Renumber) -> list[Any]:
    """Return a renumbered range as one range, or as two if its elements are no longer neighbours."""
    counter, *rest = plain
    if type(plain[-1]) is str:
        return [plain]
    if len(rest) == 2:
        return [(renumber(counter), *rest)]
    length = rest[0]
    shift = renumber(counter) - counter
    same = bisect_left(range(length), True, key=lambda index: renumber(counter + index) != counter + index + shift)
    parts = [(counter, same), (counter + same, length - same)]
    return [(renumber(first), count) for first, count in parts if count]


def _check_number(plain: Any, least: int, most: int) -> None:
    expect(type(plain) is int and least <= plain <= most, f"a number from {least} to {most}")
