"""The changes between two values of a CRDT, for readers that follow it."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from operator import eq
from typing import Any, NamedTuple

from crdts.crdt_type import CrdtType
from crdts.elements.copies import same
from crdts.json_document.cells import ROOT, path_of
from crdts.json_document.document import Json
from crdts.maps.map_entries import held_at
from crdts.maps.or_map import ORMap
from crdts.rich_text.rich_text import RichText
from crdts.sequences.or_list import ORList
from crdts.sequences.rga import RGA
from crdts.sequences.runs.difference import edits_between
from crdts.sequences.text import Text
from crdts.tree.tree import Tree


class ValueChange(NamedTuple):
    """A part of a value that has changed.

    | value | path | removed and added |
    |---|---|---|
    | a dictionary | the keys that lead to it | dictionaries of the keys that it lost and gained |
    | a set | the keys that lead to it | sets of elements |
    | a list or a `Text` | the keys, and last an index in the old value | lists of items, or strings |
    | a `RichText` | the keys, and last an index in the old value | lists of pieces; an editor uses `delta_since` |
    | the children in a `Tree` | the keys, "children", the parent or None, and an old index | lists of names |
    | the values in a `Tree` | the keys, "values", and then as for a dictionary by the names of the nodes | as there |
    | anything else, or an atomic value of a `Json` | the keys that lead to it | the old and the new value |

    Attributes:
        path: where in the value the change is; () for the value itself.
        removed: the removed part.
        added: the added part.
    """

    path: tuple[Any, ...]
    removed: Any
    added: Any


def changes_between(before: Any, after: Any, crdt: CrdtType) -> tuple[ValueChange, ...]:
    """Return the changes between an earlier value of a CRDT and its value now.

    Args:
        before: an earlier value; the value of an empty CRDT returns everything as added.
        after: its value now.
        crdt: the CRDT.
    """
    return tuple(_changes((), before, after, crdt))


def _changes(path: tuple[Any, ...], before: Any, after: Any, crdt: CrdtType | None) -> Iterator[ValueChange]:
    if isinstance(crdt, Text) and isinstance(before, str) and isinstance(after, str):
        for start, stop, text in edits_between(before, after):
            yield ValueChange((*path, start), before[start:stop], text)
    elif isinstance(crdt, RGA) and isinstance(before, list):
        for start, stop, items in edits_between(tuple(before), tuple(after)):
            yield ValueChange((*path, start), before[start:stop], list(items))
    elif isinstance(crdt, (ORList, RichText)) and isinstance(before, list):
        yield from _changed_items(path, before, after)
    elif isinstance(crdt, Json):
        yield from _changes_of_document(path, before, after, ROOT, crdt._view().atomic)  # noqa: SLF001 - not for users
    elif isinstance(crdt, Tree) and _are_nodes(before):
        yield from _changes_of_tree(path, before, after, crdt)
    elif isinstance(before, frozenset) and isinstance(after, frozenset):
        added = after - before
        removed = before - after if len(before) + len(added) != len(after) else frozenset()  # saves a pass
        if removed or added:
            yield ValueChange(path, removed, added)
    elif isinstance(before, dict) and isinstance(after, dict):
        yield from _changes_of_map(path, before, after, crdt)
    elif type(before) is not type(after) or before != after:
        yield ValueChange(path, before, after)


def _changes_of_document(
    path: tuple[Any, ...], before: Any, after: Any, cell: str, atomic_cells: Collection[str]
) -> Iterator[ValueChange]:
    if cell in atomic_cells:
        if not same(before, after):
            yield ValueChange(path, before, after)
    elif isinstance(before, list) and isinstance(after, list):
        yield from _changed_items(path, before, after, same)
    elif isinstance(before, dict) and isinstance(after, dict):
        yield from _changed_keys(path, before, after)
        for key in filter(before.__contains__, after):
            yield from _changes_of_document((*path, key), before[key], after[key], path_of(cell, key), atomic_cells)
    else:
        yield from _changes(path, before, after, None)


def _changed_items(
    path: tuple[Any, ...], before: list[Any], after: list[Any], is_same: Callable[[Any, Any], bool] = eq
) -> Iterator[ValueChange]:
    """Yield one change: the part between the equal items at both ends. Items can be maps, which are not hashable."""
    shorter = min(len(before), len(after))
    start = next((index for index in range(shorter) if not is_same(before[index], after[index])), shorter)
    left = shorter - start
    kept = next((index for index in range(left) if not is_same(before[-1 - index], after[-1 - index])), left)
    removed, added = before[start : len(before) - kept], after[start : len(after) - kept]
    if removed or added:
        yield ValueChange((*path, start), removed, added)


def _are_nodes(value: Any) -> bool:
    """Return whether an earlier value is that of a tree. The key of a map may have had another type."""
    return isinstance(value, list) and all(
        isinstance(row, dict)
        and row.keys() == {"id", "parent", "value"}
        and isinstance(row["id"], str)
        and isinstance(row["parent"], str | None)
        for row in value
    )


def _changes_of_tree(path: tuple[Any, ...], before: list[Any], after: list[Any], tree: Tree) -> Iterator[ValueChange]:
    yield from _changes_of_children(path, _children_in(before), _children_in(after))
    yield from _changes_of_map((*path, "values"), _values_in(before), _values_in(after), tree._parts)  # noqa: SLF001 - for the types of its values


def _children_in(rows: list[Any]) -> dict[str | None, list[str]]:
    children: dict[str | None, list[str]] = {}
    for row in rows:
        children.setdefault(row["parent"], []).append(row["id"])
    return children


def _values_in(rows: list[Any]) -> dict[str, Any]:
    values = {row["id"]: row["value"] for row in rows if row["value"] is not None}
    return {node: values[node] for node in sorted(values)}


def _changes_of_children(
    path: tuple[Any, ...], before: Mapping[str | None, Sequence[str]], after: Mapping[str | None, Sequence[str]]
) -> Iterator[ValueChange]:
    """Yield the changes at the top, and then by the names of the parents."""
    for parent in sorted({*before, *after}, key=lambda parent: (parent is not None, parent)):
        old, new = tuple(before.get(parent, ())), tuple(after.get(parent, ()))
        for start, stop, nodes in edits_between(old, new) if old != new else ():
            yield ValueChange((*path, "children", parent, start), list(old[start:stop]), list(nodes))


def _changes_of_map(
    path: tuple[Any, ...], before: dict[Any, Any], after: dict[Any, Any], crdt: CrdtType | None
) -> Iterator[ValueChange]:
    yield from _changed_keys(path, before, after)
    for key in after:
        if key in before:
            inner = held_at(crdt, key) if isinstance(crdt, ORMap) else None
            yield from _changes((*path, key), before[key], after[key], inner)


def _changed_keys(path: tuple[Any, ...], before: dict[Any, Any], after: dict[Any, Any]) -> Iterator[ValueChange]:
    removed = {key: before[key] for key in before if key not in after}
    added = {key: after[key] for key in after if key not in before}
    if removed or added:
        yield ValueChange(path, removed, added)
