"""The changes between two copies of a map, set, list or tree, found by identity first.

Copies share the entries that have not changed (`crdts.maps.map_entries`). This module finds the other entries without a
step in Python for each key, and passes only them to `crdts.across_types.value_changes`. The elements of a set or
an `RGA` are compared in their stored form, so only the changed ones become objects such as a `UUID` again.

Invariant: the result equals that of `changes_between` for the whole values, in the same order.
"""
# ruff: noqa: SLF001 - this module is a part of the types

from collections.abc import Callable, Iterator
from itertools import compress, count
from operator import is_not, itemgetter
from typing import Any

from crdts.across_types.value_changes import ValueChange, _changes, _changes_of_children, _changes_of_map
from crdts.causality.encoded_value import has_encoded
from crdts.causality.wire import encode
from crdts.crdt_type import CrdtType
from crdts.elements import distinct, in_order, restored_item, restored_items, thaw
from crdts.elements.copies import read_unwatched
from crdts.maps.lww_map import LWWMap
from crdts.maps.map_entries import Entries, shown_in
from crdts.maps.or_map import ORMap
from crdts.sequences.or_list import ITEMS, ORList
from crdts.sequences.rga import RGA
from crdts.sequences.runs.difference import edits_between, one_edit_between
from crdts.sets import GSet, ORSet, RWSet, TwoPhaseSet
from crdts.support.unshared import keys_of_only_one, unshared_keys
from crdts.tree.tree import Tree

Path = tuple[Any, ...]


def shares_parts(value: CrdtType) -> bool:
    """Return whether comparing copies of a value is faster than comparing its plain values."""
    if type(value) is RGA:  # only typed elements are slow to read; the first run stands for all
        return has_encoded(next(value._runs.contents(), ()))
    return type(value) in _COMPARISONS and value._clock.table.may_share


def is_empty(value: Any) -> bool:
    """Return whether a value for which `shares_parts` holds is empty, without reading all of it."""
    if type(value) in (Tree, RGA):
        return not value
    if type(value) is ORList:
        return not any(map(value._held_part(ITEMS)._has, value._names()))
    return not any(map(value._has, value._stores()[0]))


def changes_between_copies(before: CrdtType, after: CrdtType) -> tuple[ValueChange, ...]:
    """Return the changes between two copies of a CRDT. The parts that they share are not read."""
    return read_unwatched(tuple, _differences((), before, after))


def _differences(path: Path, before: CrdtType, after: CrdtType) -> Iterator[ValueChange]:
    compare = _COMPARISONS.get(type(after)) if type(before) is type(after) else None
    yield from (compare or _differences_of_values)(path, before, after)


def _differences_of_values(path: Path, before: CrdtType, after: CrdtType) -> Iterator[ValueChange]:
    return _changes(path, before.value, after.value, after)


def _differences_of_sets(path: Path, before: ORSet[Any], after: ORSet[Any]) -> Iterator[ValueChange]:
    keys = list(set().union(*map(keys_of_only_one, before._stores(), after._stores())))
    if _either_has_twins(before, after, keys):
        return _differences_of_values(path, before, after)
    old, new = (frozenset(distinct(list(filter(side._has, keys)))) for side in (before, after))
    return _changes(path, old, new, after)


def _differences_of_sequences(path: Path, before: RGA[Any], after: RGA[Any]) -> Iterator[ValueChange]:
    stored_before, stored_after = before._stored(), after._stored()
    start, stop, inserted = one_edit_between(tuple(stored_before), tuple(stored_after))
    first_old, first_new = (restored_items(side[start : start + 1]) for side in (stored_before, stored_after))
    if first_old and first_old == first_new:  # such as 1 and `Decimal(1)`: the equal beginning of the values is longer
        yield from _differences_of_values(path, before, after)
        return
    old, new = restored_items(stored_before[start:stop]), restored_items(list(inserted))
    for edit in edits_between(tuple(old), tuple(new)):
        yield ValueChange((*path, start + edit.start), old[edit.start : edit.stop], list(edit.text))


def _differences_of_lww_maps(path: Path, before: LWWMap[Any, Any], after: LWWMap[Any, Any]) -> Iterator[ValueChange]:
    keys = unshared_keys(before._writes.held, after._writes.held)
    if _either_has_twins(before, after, keys):
        return _differences_of_values(path, before, after)
    old = {shown: thaw(before._latest(key)[1]) for shown, key in _in_order_of_value(before, keys)}
    new = {shown: thaw(after._latest(key)[1]) for shown, key in _in_order_of_value(after, keys)}
    return _changes_of_map(path, old, new, None)


def _differences_of_maps(path: Path, before: ORMap[Any], after: ORMap[Any]) -> Iterator[ValueChange]:
    keys = unshared_keys(before._entries, after._entries)
    if _either_has_twins(before, after, keys):
        yield from _differences_of_values(path, before, after)
        return
    old = {shown: shown_in(before._entries[key]) for shown, key in _in_order_of_value(before, keys)}
    new = {shown: shown_in(after._entries[key]) for shown, key in _in_order_of_value(after, keys)}
    yield from _differences_of_parts(path, old, new)


def _differences_of_parts(path: Path, old: dict[Any, CrdtType], new: dict[Any, CrdtType]) -> Iterator[ValueChange]:
    removed = {key: part.value for key, part in old.items() if key not in new}
    added = {key: part.value for key, part in new.items() if key not in old}
    if removed or added:
        yield ValueChange(path, removed, added)
    for key in filter(old.__contains__, new):
        yield from _differences((*path, key), old[key], new[key])


def _differences_of_lists(path: Path, before: ORList[Any], after: ORList[Any]) -> Iterator[ValueChange]:
    """Yield one change: the part between the equal items at both ends."""
    old, new = _items_of(before), _items_of(after)
    start = _count_equal(old, new)
    kept = _count_equal(old[start:][::-1], new[start:][::-1])
    removed = [shown_in(item).value for item in old[start : len(old) - kept]]
    added = [shown_in(item).value for item in new[start : len(new) - kept]]
    if removed or added:
        yield ValueChange((*path, start), removed, added)


def _differences_of_trees(path: Path, before: Tree, after: Tree) -> Iterator[ValueChange]:
    old, new = before._current().outline.children, after._current().outline.children
    parents = [] if old is new else unshared_keys(old, new)
    names = ({parent: tuple(map(itemgetter(1), side.get(parent, ()))) for parent in parents} for side in (old, new))
    changes = list(_changes_of_children(path, *names))
    yield from changes
    # A node that is hidden or shown again keeps its entry, but is among the children that have changed.
    moved = {node for change in changes for node in (*change.removed, *change.added)}
    nodes = sorted(moved.union(unshared_keys(before._parts._entries, after._parts._entries)))
    yield from _differences_of_parts((*path, "values"), _values_of(before, nodes), _values_of(after, nodes))


def _values_of(tree: Tree, nodes: list[str]) -> dict[str, CrdtType]:
    """Return the CRDTs of those nodes that a tree shows with a value. An empty register counts as none."""
    entries = tree._parts._entries
    parts = {node: shown_in(entries[node]) for node in nodes if node in entries and node in tree}
    return {node: part for node, part in parts.items() if type(part) in _COMPARISONS or part.value is not None}


_COMPARISONS: dict[type, Callable[[Path, Any, Any], Iterator[ValueChange]]] = {
    GSet: _differences_of_sets,
    ORSet: _differences_of_sets,
    RWSet: _differences_of_sets,
    TwoPhaseSet: _differences_of_sets,
    RGA: _differences_of_sequences,
    LWWMap: _differences_of_lww_maps,
    ORMap: _differences_of_maps,
    ORList: _differences_of_lists,
    Tree: _differences_of_trees,
}


def _either_has_twins(before: Any, after: Any, changed: list[Any]) -> bool:
    """Return whether one of two sets or maps has twins of the stored keys in which they differ."""
    if _has_twins(before, changed):
        return True
    # A state that only receives operations has no index, so each of its copies would rebuild all keys for one.
    after._inherit_index(before, changed)
    return _has_twins(after, changed)


def _has_twins(crdt_map: Any, keys: list[Any]) -> bool:
    """Return whether a map has several keys that equal one of some stored keys; see `crdts.elements.equal`."""
    return any(len(crdt_map._forms_there(restored_item(key))) > 1 for key in keys if type(key) is not str)


def _in_order_of_value(crdt_map: Any, keys: list[Any]) -> Iterator[tuple[Any, Any]]:
    """Yield those of some stored keys that a map has, each after what users see of it, in the order of its `value`."""
    there = in_order(list(filter(crdt_map._has, keys)))
    if len(there) > 1 and not {str}.issuperset(map(type, crdt_map._stores()[0])):
        there.sort(key=encode)  # one key of another type changes the order of all; see `in_order`
    return zip(distinct(there), there, strict=True)


def _items_of(items: ORList[Any]) -> list[Entries]:
    """Return the entries of the items, in order."""
    return list(filter(None, map(items._held_part(ITEMS)._entries.get, items._names())))


def _count_equal(before: list[Entries], after: list[Entries]) -> int:
    """Return how many items at the start of two lists have equal values."""
    unshared = compress(count(), map(is_not, before, after))
    differing = (index for index in unshared if shown_in(before[index]).value != shown_in(after[index]).value)
    return next(differing, min(len(before), len(after)))
