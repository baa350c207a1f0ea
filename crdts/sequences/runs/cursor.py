"""`Cursor`: a place in a text, named by its neighbours instead of an index."""

from typing import NamedTuple

from crdts.dots import INDEX_BITS, INDEX_MASK
from crdts.sequences.runs.returning import Homes
from crdts.sequences.runs.run import OFFSET_MASK, counter_of, identity, offset_of
from crdts.sequences.runs.store import RunStore
from crdts.support.shortening import shortened

type Element = tuple[str, int, int]
"""The identity of an element on every replica: the replica and the counter of its insertion, and its offset."""


class Cursor(NamedTuple):
    """A place in a `Text` that stays between the same characters while replicas edit it.

    It is valid on every replica. Send it as JSON or msgpack; `Text.index_of` accepts the decoded list.

    Attributes:
        left: The character before it; None at the start.
        right: The character after it; None at the end. It is used only if the left one is unknown.
    """

    left: Element | None
    right: Element | None


def cursor_at(runs: RunStore, index: int) -> Cursor:
    """Return the cursor before the element at an index, or at the end."""
    ids = runs.replica_ids
    return Cursor(*(portable(runs.element_at(at), ids) if 0 <= at < len(runs) else None for at in (index - 1, index)))


def index_of_cursor(runs: RunStore, cursor: object) -> int | None:
    """Return the index of a cursor; None if both neighbours are unknown."""
    sides = cursor if isinstance(cursor, (tuple, list)) else ()
    if len(sides) != 2 or not all(each is None or _is_element(each) for each in sides):
        raise TypeError(f"expected a Cursor as Text.cursor returns it, not {shortened(cursor, 100)}")
    cursor = Cursor(*sides)
    if cursor.left is None:
        return 0
    homes = Homes(runs)
    if (left := latest_in(runs, homes, cursor.left)) is not None:
        return homes.index_of(left) + runs.is_visible(left)
    if cursor.right is None:
        return len(runs)
    right = latest_in(runs, homes, cursor.right)
    return None if right is None else homes.index_of(right)


def latest_in(runs: RunStore, homes: Homes, element: Element) -> int | None:
    """Return what stands for an element in a sequence: itself, or what an undo has inserted for it; None if unknown."""
    own = element_in(runs, element, must_exist=False)
    return None if own is None else homes.latest(own)


def portable(element: int, replica_ids: list[str]) -> Element:
    """Return the identity of an element in the form that is valid on every replica."""
    return replica_ids[element & INDEX_MASK], counter_of(element), offset_of(element)


def element_in(runs: RunStore, element: Element, *, must_exist: bool = True) -> int | None:
    """Return the identity that an element has in a sequence; None if it is forgotten or has not arrived."""
    replica_id, counter, offset = element
    if replica_id not in runs.replica_ids:
        return None
    own = identity(counter << INDEX_BITS | runs.replica_ids.index(replica_id), offset)
    return None if must_exist and runs.run_of(own) is None else own


def _is_element(element: object) -> bool:
    if not isinstance(element, (tuple, list)) or [*map(type, element)] != [str, int, int]:
        return False
    return bool(element[1] > 0 and 0 <= element[2] <= OFFSET_MASK)
