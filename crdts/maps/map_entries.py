"""The entries of an `ORMap`, which the map shares with its copies until one of them changes an entry (copy-on-write).

A copy has the same dictionaries of keys as its original, and from then on neither map owns an entry. Before a map
changes one, `_own` duplicates the dictionaries and replaces that entry by a copy. If that is a map again, it shares its
entries in the same way. So a change copies only the dictionaries on its path, and the value at the end of the path.
Persistent maps would save the dictionaries too, but they reorder keys and slow down every write.

A value refers to the `ReplicaTable` of the map that made it. A copy numbers the replicas as its original did, so the
dots of a shared value are valid in both. The rest of that table belongs to another object, and maybe to another thread.
There are three ways to a value:

    shown_at, _stored   return the map's own value. Use it at once: the map's next copy shares it.
    _read               reads what a program gets, and notes its lists and dictionaries only in this map's table.
    held_at, _held      return a value that may be shared. Do not change it, and do not hand out its `value`.

Invariants:
    A shared entry or dictionary never changes, so other threads can encode and copy it.
    While a map shares its dictionaries, `_owned` is empty, and each of its `_read_copies` equals the entry there.
    A map that notes what it hands out (`crdts.elements.copies`) keeps its own entries when it is copied.
    So does a map that contains a type that may not be shared.
"""
# ruff: noqa: SLF001 - a map drives the CRDTs in it by the parts that their authors write

from collections.abc import Callable, Collection, Iterator
from itertools import chain
from operator import attrgetter
from typing import Any, Self

from crdts.causality.clock import Dormant
from crdts.causality.packed_dots import Dots, Join, Unsharing
from crdts.crdt_type import CrdtType
from crdts.elements.collecting import _Map
from crdts.elements.copies import is_watched, read_unwatched
from crdts.elements.equal import Keyed

_value_of = attrgetter("value")


class Entry:
    """A value in an `ORMap`, and the dots of the updates that keep it there; () if it is removed or new."""

    __slots__ = ("dots", "value")

    def __init__(self, dots: Dots, value: CrdtType) -> None:
        self.dots = dots
        self.value = value


type Entries = dict[str, Entry]
"""The entries of one key, by the names of their types."""


class _MapOfEntries[K = Any](_Map[K, Any], Keyed):
    """The state of an `ORMap`, and the ways to its entries."""

    __slots__ = ("_dormant", "_entries", "_equals", "_owned", "_read_copies", "_removed")

    def _bottom(self) -> None:
        self._entries: dict[Any, Entries] = {}
        self._removed: dict[Any, Entries] = {}  # entries without dots that still hold places
        self._owned: set[Any] | None = None  # the keys whose entries no other map has; None: all keys
        # None if the two dictionaries are this map's own. Otherwise the entries that `_read` has copied: they wait
        # here, so that reading one key does not duplicate all.
        self._read_copies: dict[Any, Entries] | None = None
        self._dormant = Dormant(self._clock.table, self._clock.depth + 1)
        self._equals = None

    def _stores(self) -> tuple[Collection[Any], ...]:
        return (self._entries,)

    def _has(self, key: Any) -> bool:
        return key in self._entries

    def _present(self, key: Any) -> Entries | None:
        """Return the entries of a key that are not removed, or None. They may be shared."""
        return (self._read_copies and self._read_copies.get(key)) or self._entries.get(key)

    def _held(self, key: Any) -> Entries:
        """Return the entries of a key, removed ones included. They may be shared."""
        present = self._present(key) if self._read_copies else self._entries.get(key)  # usually saves the call
        return {**self._removed.get(key, {}), **(present or {})}

    def _all_held(self) -> Iterator[tuple[Any, str, Entry]]:
        """Yield all entries with their keys and types, removed ones included. They may be shared."""
        for key, entries in chain(self._entries.items(), self._removed.items()):
            for type_name, entry in entries.items():
                yield key, type_name, entry

    def _stored(self, key: Any) -> Entries:
        """Return the map's own entries of a key, removed ones included."""
        if self._owned is not None and (key in self._entries or key in self._removed):
            self._own(key)
        return {**self._removed.get(key, {}), **self._entries.get(key, {})}

    def _read(self, key: Any, read: Callable[[Any], Any] = _value_of) -> Any:
        """Return the `value` of the CRDT that is shown under a stored key, or what a function reads from that CRDT."""
        entries = self._entries[key]
        value = entries[min(entries)].value
        if self._owned is None or not value._lends or key in self._owned:
            return read(value)
        if not is_watched(self):
            return read_unwatched(read, value)
        # Only the map's own value notes in this map's table what it hands out.
        if self._read_copies is None or key in self._removed:
            self._own(key)
            return read(shown_in(self._entries[key]))
        if key not in self._read_copies:
            self._read_copies[key] = self._copied(entries, Unsharing(self._clock.table))
        return read(shown_in(self._read_copies[key]))

    def _put(self, key: Any, entries: Entries) -> None:
        """Keep the entries that still have dots or hold places. The value of an entry without dots is empty."""
        shown = {type_name: entry for type_name, entry in entries.items() if entry.dots}
        removed = {name: entry for name, entry in entries.items() if not entry.dots and entry.value._holds_places()}
        for store, left in ((self._entries, shown), (self._removed, removed)):
            if left:
                store[key] = left
            else:
                store.pop(key, None)
        if self._owned and not (shown or removed):
            self._owned.discard(key)

    def _owned_keys(self) -> set[Any]:
        """Return the keys whose entries no other map has, removed ones included."""
        return {*self._entries, *self._removed} if self._owned is None else {*self._owned, *(self._read_copies or ())}

    def _own(self, key: Any) -> None:
        """Replace the entries of a key by copies if they are shared. The key may be missing."""
        if self._read_copies is not None:
            self._own_dictionaries()
        if self._owned is not None and key not in self._owned:
            self._copy_entries((key,), Unsharing(self._clock.table))
            self._owned.add(key)

    def _own_all(self) -> None:
        self._own_dictionaries()
        if self._owned is not None:
            shared = {*self._entries, *self._removed} - self._owned
            self._copy_entries(shared, Unsharing(self._clock.table))
            self._owned = None

    def _own_dictionaries(self) -> None:
        if self._read_copies is not None:
            self._entries, self._removed = self._entries | self._read_copies, self._removed.copy()
            self._owned, self._read_copies = set(self._read_copies), None

    def _share(self, other: Self, join: Join) -> None:
        """Make this empty map a copy of another one."""
        self._entries, self._removed, self._equals = other._entries, other._removed, other._index_for_copy()
        self._owned, self._read_copies = set(), {}
        their_table = other._clock.table
        self._clock.table.has_sequences |= their_table.has_sequences
        is_shared_value = type(join) is Unsharing  # then so is everything in it, whatever its `_owned` says
        if is_shared_value or other._read_copies is not None:
            return
        if their_table.may_share and their_table.copies is None:
            other._owned, other._read_copies = set(), {}
            return
        self._own_dictionaries()  # the other map keeps what is its own; see the invariants
        self._copy_entries(other._owned_keys(), join)
        self._owned = None if other._owned is None else set(other._owned)

    def _copy_entries(self, keys: Collection[Any], join: Join) -> None:
        for store in (self._entries, self._removed):
            for key in filter(store.__contains__, keys):
                store[key] = self._copied(store[key], join)

    def _copied(self, entries: Entries, join: Join) -> Entries:
        copies = {}
        for type_name, entry in entries.items():
            value = entry.value._inside(self._dormant)
            value._join(entry.value, join)
            copies[type_name] = Entry(entry.dots, value)
        return copies


def shown_in(entries: Entries) -> CrdtType:
    """Return the CRDT that a map shows for the entries of a key."""
    return entries[min(entries)].value


def held_at(crdt_map: _MapOfEntries[Any], key: Any) -> CrdtType:
    """Return the CRDT that a map shows under a key, which may be shared; KeyError if there is none."""
    entries = crdt_map._present(key if type(key) is str else crdt_map._found(key))
    if entries is None:
        raise KeyError(key)
    return entries[min(entries)].value


def shown_at(crdt_map: _MapOfEntries[Any], key: Any) -> CrdtType:
    """Return the map's own CRDT that it shows under a key; KeyError if there is none."""
    if crdt_map._owned is not None and (name := crdt_map._found(key)) in crdt_map._entries:
        crdt_map._own(name)
    return held_at(crdt_map, key)
