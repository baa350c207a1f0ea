"""`Earlier`: a value as it was before a step. Of a large collection, it pictures only what the step has touched.

The copies of a collection share their parts until one copy changes them. So the keys under which two copies hold
different objects include all that a step has changed. A *partial picture* has only these keys, at each level.

Invariant: two partial pictures have the same difference as the whole ones. So they keep the order of the whole
    picture's keys, which decides the order of the undo's operations.
Invariant: `is_empty` of a partial picture means nothing, and is never read. A part that only one copy has is pictured
    whole.
"""
# ruff: noqa: SLF001 - this package is a part of the types

from collections.abc import Iterable
from typing import Any

from crdts.crdt import Crdt
from crdts.crdt_type import CrdtType
from crdts.elements.copies import unwatched
from crdts.json_document.document import Json
from crdts.maps.lww_map import LWWMap
from crdts.maps.map_entries import shown_in
from crdts.maps.or_map import ORMap
from crdts.sequences.or_list import ITEMS, ORDER, ORList
from crdts.sequences.rga import RGA
from crdts.sets import ORSet, RWSet
from crdts.support.unshared import among, unshared_keys
from crdts.tree.tree import Tree
from crdts.undo.cells import Cells
from crdts.undo.names import Picture, Recording, UndoableChange
from crdts.undo.parts import Entries, ItemPlaces, Items, picture_of
from crdts.undo.sequences import Elements
from crdts.undo.trees import Nodes

MANY_PARTS = 100
"""A value with fewer parts is pictured whole.

Beside a copy, a step must duplicate each text that it changes. For a map with one long text, that takes three to five
times as long as two whole pictures.
"""

_WITH_PARTS = (ORMap, ORList, Tree)
_WITH_CELLS = (LWWMap, ORSet, RWSet)


class Earlier:
    """A value as it was before a step: a whole picture, or a copy."""

    def __init__(self, value: Crdt) -> None:
        self._copy: Crdt | None = None
        table = value._clock.table
        # A watched map shares nothing, because it must find the changes to the lists that its parts have handed out.
        # That reason does not hold as long as it has handed out none.
        if table.may_share and not table.copies and _has_many_parts(value):
            with unwatched(value):
                self._copy = value.copy()
        else:
            self._picture = picture_of(value)

    def change_to(self, value: Crdt, recording: Recording) -> UndoableChange | None:
        """Return the difference to the present value."""
        old, new = (self._picture, picture_of(value)) if self._copy is None else _pictures_of(self._copy, value)
        return old.change_to(new, (), recording)


def _has_many_parts(value: Any) -> bool:
    waiting, count = [value], 0
    while waiting:
        each = waiting.pop()
        if isinstance(each, _WITH_CELLS):
            count += sum(map(len, each._stores()))  # a picture has the removed keys too
        elif isinstance(each, _WITH_PARTS):
            count += len(each)
            waiting += [part for _, part in each._inner()] if count < MANY_PARTS else []
        if count >= MANY_PARTS:
            return True
    return False


def _pictures_of(old: Any, new: Any) -> tuple[Picture, Picture]:
    """Return partial pictures of two copies; whole ones if they are no collections."""
    if isinstance(new, ORMap):
        keys = set(unshared_keys(old._entries, new._entries))
        return _entries_of(old, new, among(old._entries, keys), among(new._entries, keys))
    if isinstance(new, ORList):
        return _items_of(old, new)
    if isinstance(new, Tree):
        return _nodes_of(old, new)
    if isinstance(new, _WITH_CELLS):
        return _cells_of(old, new)
    return picture_of(old), picture_of(new)


def _cells_of(old: Any, new: Any) -> tuple[Cells, Cells]:
    keys = {key for stores in zip(old._stores(), new._stores(), strict=True) for key in unshared_keys(*stores)}
    return Cells.of(old, keys), Cells.of(new, keys)


def _entries_of(old: Any, new: Any, old_keys: Iterable[Any], new_keys: Iterable[Any]) -> tuple[Entries, Entries]:
    """Return pictures of some keys of two maps."""
    before, after = _parts_under(old, old_keys), _parts_under(new, new_keys)
    pairs = {name: _pictures_of(before[name], after[name]) for name in before if name in after}
    return (
        Entries({name: pairs[name][0] if name in pairs else picture_of(part) for name, part in before.items()}),
        Entries({name: pairs[name][1] if name in pairs else picture_of(part) for name, part in after.items()}),
    )


def _parts_under(crdt_map: Any, keys: Iterable[Any]) -> dict[tuple[Any, str], CrdtType]:
    """Return the parts under some stored keys, by key and type."""
    parts = {}
    for key in keys:
        # Picturing changes a part that has parts, so that must be the map's own. Other parts are read where they are.
        if isinstance(shown_in(crdt_map._entries[key]), (*_WITH_PARTS, Json)):
            crdt_map._own(key)
        parts[key, min(crdt_map._entries[key])] = shown_in(crdt_map._entries[key])
    return parts


def _items_of(old: ORList[Any], new: ORList[Any]) -> tuple[Items, Items]:
    old_map, new_map, old_names, new_names = old._part(ITEMS), new._part(ITEMS), old._names(), new._names()
    wanted = set(unshared_keys(old_map._entries, new_map._entries))
    if old_names != new_names:  # an item can leave or enter the list while its value stays in the map
        wanted |= set(old_names).symmetric_difference(new_names)
    before, after = _entries_of(
        old_map, new_map, *(filter(wanted.__contains__, each) for each in (old_names, new_names))
    )
    return _placed(old, old_names, before), _placed(new, new_names, after)


def _placed(value: ORList[Any], names: list[Any], entries: Entries) -> Items:
    """Return the picture of a list with its whole order, and with only some of its items."""
    places = _SharedItemPlaces(value, {})
    elements = dict(zip(names, places.shown(), strict=True))
    items = {name: (elements[name], type_name, part) for (name, type_name), part in entries.parts.items()}
    return Items(Elements.of(places), items)


class _SharedItemPlaces(ItemPlaces):
    """Only reads the order, so a list that shares it need not copy it."""

    @property
    def sequence(self) -> Any:
        held = self.value._parts._held(ORDER).get(RGA.type_name)
        return self.value._held_part(ORDER) if held is None else held.value


def _nodes_of(old: Tree, new: Tree) -> tuple[Nodes, Nodes]:
    before, after = old._current().outline, new._current().outline
    wanted = {*unshared_keys(before.places, after.places), *unshared_keys(old._parts._entries, new._parts._entries)}
    if before is not after:  # a node keeps its place when it is hidden or shown together with an ancestor
        wanted |= before.hidden ^ after.hidden
    old_nodes, new_nodes = among(old, wanted), among(new, wanted)
    old_values, new_values = _entries_of(
        old._parts, new._parts, filter(old._parts.__contains__, old_nodes), filter(new._parts.__contains__, new_nodes)
    )
    return Nodes.of(old, old_nodes, old_values), Nodes.of(new, new_nodes, new_values)
