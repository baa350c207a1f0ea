"""`PartView`: a CRDT inside a map or list, for reading.

The CRDT itself cannot be handed out. After its map was copied, the next change replaces it (`crdts.maps.map_entries`),
and it would go on showing the old value. So a view keeps only the way to its part, and follows it at each use.

A type with parts has two methods: `_name_of_part` turns the argument of `part` into a name that stays when other parts
change, and `_part_named` returns the type's own CRDT of that name, or None.
"""
# ruff: noqa: SLF001 - this module is a part of the types

import operator
from annotationlib import Format
from collections.abc import Callable, MappingView
from inspect import ismethod, signature
from typing import Any, NamedTuple, get_origin

from crdts.causality.clock import Clock, Renumbering, Session
from crdts.causality.packed_dots import ReplicaTable
from crdts.crdt_type import CrdtType
from crdts.errors import CrdtError
from crdts.support.shortening import shortened


class PartName(NamedTuple):
    """One step of the way to a part.

    Attributes:
        name: The argument for `_part_named`.
        dot: The replica and the counter of the operation after which the part is named, if it is.
    """

    name: Any
    dot: tuple[str, int] | None = None


def view_of_part(holder: Any, key: Any, crdt_type: Any = None) -> Any:
    """Return a view of a part of a map or list; `key` and `crdt_type` are the arguments of its method `part`."""
    _check_is_current(holder)
    return _view_of(holder, (), None, holder, key, crdt_type)


def _check_is_current(holder: Any) -> None:
    """Reject an inner map or list that a program has kept from an update function. It may have been replaced."""
    is_outermost = holder._dormant.depth == 1
    is_being_updated = isinstance(holder._clock, Session) or holder._clock is holder._dormant
    if not (is_outermost or is_being_updated):
        raise CrdtError(
            f"this {holder.type_name} is inside a map or list, so its parts can be read only in the update function "
            "that is given it; call `part` on the outermost value"
        )


def _view_of(
    start: Any, names: tuple[Any, ...], table: ReplicaTable | None, holder: Any, key: Any, crdt_type: Any
) -> PartView:
    """Return a view of a part of `holder`, to which `names` lead from `start`."""
    name, dot = holder._name_of_part(key)
    if dot is not None and _may_be_renumbered(start, *dot):
        table = start._clock.table  # `reload` replaces it, and then the name may belong to another part
    part_class = type(holder._part_named(name))
    if crdt_type is not None:
        _check_type(key, part_class, get_origin(crdt_type) or crdt_type)
    return PartView(start, (*names, name), part_class, table)


def _check_type(key: Any, part_class: type[CrdtType], expected: object) -> None:
    if not (isinstance(expected, type) and issubclass(expected, CrdtType)):
        raise TypeError(f"crdt_type must be a CRDT class, such as Text, not {shortened(expected)}")
    if part_class.type_name != expected.type_name:  # the class can differ: a counter has another one inside a map
        raise TypeError(f"the part {shortened(key)} is a {part_class.type_name}, not a {expected.type_name}")


def _may_be_renumbered(outermost: CrdtType, replica_id: str, counter: int) -> bool:
    if replica_id != outermost._own_id:
        return False
    listener: object = outermost._clock.listener if isinstance(outermost._clock, Clock) else None
    return not isinstance(listener, Renumbering) or listener.may_renumber(counter)


def _all_arguments(holder: Any, arguments: tuple[Any, ...], named: dict[str, Any]) -> tuple[Any, ...]:
    """Return the arguments of a call of `part` in their order. Each type has its own name for the first one."""
    bound = signature(holder.part, annotation_format=Format.FORWARDREF).bind(*arguments, **named)
    bound.apply_defaults()
    return bound.args


def _forwarded(function: Callable[..., Any]) -> Callable[..., Any]:
    def forward(view: PartView, *arguments: Any) -> Any:
        part = view._current()
        result = function(part, *arguments)
        return view if result is part else result  # `|=` returns the part itself

    return forward


def _reflected(function: Callable[[Any, Any], Any]) -> Callable[..., Any]:
    return lambda view, other: function(other, view._current())


class PartView:
    """Behaves like the CRDT that is at one place of a map or list now. That CRDT itself refuses changes.

    Args:
        start: The map or list whose `part` was called.
        names: The way from there to the part.
        part_class: The class of the part.
        table: The table of `start`, if the names are valid only as long as it has this table.
    """

    __slots__ = ("_names_on_way", "_part_class", "_start", "_table")

    def __init__(
        self, start: Any, names: tuple[Any, ...], part_class: type[CrdtType], table: ReplicaTable | None
    ) -> None:
        self._start, self._names_on_way, self._part_class, self._table = start, names, part_class, table

    def _current(self) -> Any:
        """Return the part as it is now, or raise CrdtError."""
        value, type_name = self._start, self._part_class.type_name
        _check_is_current(value)
        if self._table not in (None, value._clock.table):
            raise CrdtError(f"the item with this {type_name} was submitted or reloaded since: call `part` again")
        for name in self._names_on_way:
            value = value._part_named(name) if hasattr(value, "_part_named") else None
        if type(value) is not self._part_class:
            raise CrdtError(f"this {type_name} is no longer in its map or list")
        return value

    @property  # type: ignore[misc] # it cannot be assigned
    def __class__(self) -> type:
        """The class of the part, so that `isinstance(view, Text)` holds."""
        return self._part_class

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return PartView, (self._start, self._names_on_way, self._part_class, self._table)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__") or name in PartView.__slots__:  # `copy` and `pickle` probe an unfinished object
            raise AttributeError(name)
        found = getattr(self._current(), name)
        if not ismethod(found):
            return found
        return lambda *arguments, **named: self._call(name, arguments, named)  # a program may keep the method too

    def _call(self, method: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> Any:
        part = self._current()
        if method == "part" and hasattr(part, "_part_named"):
            key, crdt_type = _all_arguments(part, arguments, named)
            return _view_of(self._start, self._names_on_way, self._table, part, key, crdt_type)
        if method == "cursor" and hasattr(part, "_cursor_under"):
            return part._cursor_under(self._start._clock, *arguments, **named)
        result = getattr(part, method)(*arguments, **named)
        return type(result)(self) if isinstance(result, MappingView) else result  # `keys()` must stay current too

    def __repr__(self) -> str:
        try:
            return repr(self._current())
        except CrdtError as error:
            return f"<{error}>"

    # Python looks these up on the class, not through `__getattr__`.
    __hash__ = None  # type: ignore[assignment] # it changes
    __bool__, __str__, __len__ = _forwarded(bool), _forwarded(str), _forwarded(len)
    __iter__, __reversed__ = _forwarded(iter), _forwarded(reversed)
    __contains__, __getitem__ = _forwarded(operator.contains), _forwarded(operator.getitem)
    __setitem__, __delitem__ = _forwarded(operator.setitem), _forwarded(operator.delitem)
    __eq__, __ne__ = _forwarded(operator.eq), _forwarded(operator.ne)
    __lt__, __le__ = _forwarded(operator.lt), _forwarded(operator.le)
    __gt__, __ge__ = _forwarded(operator.gt), _forwarded(operator.ge)
    __or__, __ror__ = _forwarded(operator.or_), _reflected(operator.or_)
    __and__, __rand__ = _forwarded(operator.and_), _reflected(operator.and_)
    __sub__, __rsub__ = _forwarded(operator.sub), _reflected(operator.sub)
    __xor__, __rxor__ = _forwarded(operator.xor), _reflected(operator.xor)
    # Without these, `view |= {1}` would bind the name to a new set in silence.
    __ior__, __iand__ = _forwarded(operator.ior), _forwarded(operator.iand)
    __isub__, __ixor__ = _forwarded(operator.isub), _forwarded(operator.ixor)
    __iadd__ = _forwarded(operator.iadd)
