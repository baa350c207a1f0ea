"""`InPlace`: notices changes within the values of mapped objects, such as a list in a JSON column.

SQLAlchemy sees only assignments, and skips those of equal values. It also replaces lists when it loads an object again,
while a handler may still hold the old ones.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import fields
from typing import Any

from sqlalchemy import Dialect
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import ColumnProperty, CompositeProperty, MapperProperty, RelationshipProperty
from sqlalchemy.orm.attributes import flag_modified
from sqlalchemy.types import NullType, TypeEngine

from calliope.domain.views.orm.copies import Copy, may_change
from calliope.domain.views.orm.guards import State


class _Seen:
    """The value of a column, a composite or a collection, with a copy of each of its parts."""

    def __init__(self, attribute: MapperProperty[Any], value: Any, dialect: Dialect) -> None:
        self.attribute, self.value, self._dialect = attribute, value, dialect
        self.is_collection = isinstance(attribute, RelationshipProperty)
        self.copies = [Copy(part, kind, dialect) for part, kind in self.parts()]

    def parts(self) -> list[tuple[object, TypeEngine[Any]]]:
        """Return what the value has now for each column, with the column's type."""
        attribute, value = self.attribute, self.value
        if isinstance(attribute, ColumnProperty):
            return [(value, attribute.columns[0].type)]
        if isinstance(attribute, CompositeProperty):
            return list(zip(_parts_of(value), (each.columns[0].type for each in attribute.props), strict=False))
        return [([id(each) for each in (value.values() if isinstance(value, dict) else value)], NullType())]

    @property
    def has_changed(self) -> bool:
        return any(copy.differs_from(part) for copy, (part, _) in zip(self.copies, self.parts(), strict=True))

    def renew_part(self, index: int) -> None:
        with suppress(Exception):  # not every value can be copied
            self.copies[index] = Copy(*self.parts()[index], self._dialect)

    def renewed(self) -> _Seen:
        with suppress(Exception):  # not every value can be copied
            return _Seen(self.attribute, self.value, self._dialect)
        return self


class InPlace:
    """Copies of the changeable values of some objects."""

    def __init__(self, dialect: Dialect) -> None:
        self._dialect = dialect
        self._seen: dict[tuple[State, str], _Seen] = {}
        self._replaced: list[tuple[str, _Seen]] = []

    def note(self, state: State, *, by_handler: bool = True) -> None:
        """Remember the new values of an object. Changes within the known ones are still noticed.

        A value that the handler has replaced by an assignment no longer matters. If a query has replaced it, another
        task may have changed it meanwhile.
        """
        collections = [each.key for each in state.mapper.relationships if each.uselist]
        for composite in state.mapper.composites:
            if all(each.key in state.dict for each in composite.props):
                getattr(state.obj(), composite.key)  # SQLAlchemy creates the value only at its first use
        for key in (*state.mapper.column_attrs.keys(), *state.mapper.composites.keys(), *collections):
            value, old = state.dict.get(key), self._seen.pop((state, key), None)
            if old is not None and old.value is value:
                self._seen[state, key] = old
                continue
            is_assigned = by_handler and key in state.committed_state and key in state.dict and key not in collections
            if old is not None and not is_assigned:
                self._replaced.append((_name(state, key), old.renewed() if by_handler or key in collections else old))
            if may_change(value):
                self._watch(state, key, value)

    def note_assignment(self, state: State, column: MapperProperty[Any]) -> None:
        """Let an assignment to a column override what was changed before in that part of a composite."""
        for composite in (each for each in state.mapper.composites if column in each.props):
            value, seen = state.dict.get(composite.key), self._seen.get((state, composite.key))
            if seen is None or seen.value is not value:
                if may_change(value):
                    self._watch(state, composite.key, value)
            elif (index := list(composite.props).index(column)) < len(seen.copies):
                seen.renew_part(index)

    def flag_changes(self, states: Collection[State]) -> None:
        """Tell SQLAlchemy which columns of these objects have changed, unless it knows.

        Raises:
            InvalidRequestError: a value has changed that its object no longer has.
        """
        for name, seen in self._replaced:
            if seen.has_changed:
                raise InvalidRequestError(
                    f"a change of an earlier value of {name} would not be stored, because the object was loaded again;"
                    " read the attribute again after each query"
                )
        changed = {place: seen for place, seen in self._seen.items() if not seen.is_collection and seen.has_changed}
        for (state, key), seen in changed.items():
            if state.dict.get(key) is seen.value:
                _flag(state, key, seen)
                self._watch(state, key, seen.value)
        for state in states:
            if not state.has_identity and state.mapper.composites:  # the handler's first use may have created one
                self.note(state)
        for state, attribute in skipped_assignments(states):
            if self._only_looks_equal(state, attribute):
                flag_modified(state.obj(), attribute.key)

    def note_stored(self) -> None:
        """Take the values as they are after a flush. As in a `Session`, a listener must flag its own changes."""
        for (state, key), seen in list(self._seen.items()):
            if not seen.is_collection and seen.has_changed:
                self._watch(state, key, seen.value)

    def _only_looks_equal(self, state: State, attribute: ColumnProperty[Any]) -> bool:
        key = attribute.key
        with suppress(Exception):  # not every value can be copied
            old = self._seen.get((state, key)) or _Seen(attribute, state.committed_state[key], self._dialect)
            return old.copies[0].differs_from(state.dict[key])
        return True

    def _watch(self, state: State, key: str, value: object) -> None:
        with suppress(Exception):  # not every value can be copied
            if not (seen := _Seen(state.mapper.attrs[key], value, self._dialect)).has_changed:
                self._seen[state, key] = seen
                return
        self._seen.pop((state, key), None)


def skipped_assignments(states: Iterable[State]) -> list[tuple[State, ColumnProperty[Any]]]:
    """Return the assigned columns that SQLAlchemy would not send, because their values equal the earlier ones."""
    return [
        (state, attribute)
        for state in states
        for key in (state.committed_state if state.persistent else ())
        if (attribute := state.mapper.column_attrs.get(key)) is not None
        if not any(each.primary_key for each in attribute.columns) and not _is_written(state, key)
    ]


def _flag(state: State, key: str, changed: _Seen) -> None:
    if not isinstance(changed.attribute, CompositeProperty):
        flag_modified(state.obj(), key)
        return
    for column, copy, (part, _) in zip(changed.attribute.props, changed.copies, changed.parts(), strict=False):
        if copy.differs_from(part):
            setattr(state.obj(), column.key, part)


def _is_written(state: State, key: str) -> bool:
    """Return whether a flush has stored a column. If the database has a say in it, it is unloaded by now."""
    return state.key is None or key not in state.dict or state.attrs[key].history.has_changes()


def _name(state: State, key: str) -> str:
    return f"{state.class_.__name__}.{key}"


def _parts_of(composite: Any) -> list[Any]:
    if hasattr(composite, "__composite_values__"):
        return list(composite.__composite_values__())
    return [getattr(composite, each.name) for each in fields(composite)]
