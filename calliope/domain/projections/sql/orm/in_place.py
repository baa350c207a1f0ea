"""`InPlace`: notices changes within the values of mapped objects, such as a list in a JSON column.

SQLAlchemy sees only assignments, and skips those of equal values. It also replaces lists when it loads an object again,
while a handler may still hold the old ones. And while it stores objects, a listener or another task may change a value
that is then not sent.
"""

import logging
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import fields, is_dataclass
from functools import lru_cache
from typing import Any

from sqlalchemy import Dialect
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import ColumnProperty, CompositeProperty, MapperProperty, RelationshipProperty
from sqlalchemy.orm.attributes import flag_modified
from sqlalchemy.types import NullType, TypeEngine

from calliope.domain.projections.sql.orm.copies import Copy, may_change
from calliope.domain.projections.sql.orm.guards import State

_UNSENT = (
    "{} was changed while objects were stored, and that change was not sent. A listener must change it in"
    " before_insert or before_update of its own object, and call flag_modified. Other tasks must wait"
)
_UNWATCHED = (
    "a view cannot notice changes within a value of %s, because it cannot copy and compare that value. After such"
    " a change, call flag_modified"
)
_SHARED = (
    "%s and %s of another object share a value, so a change within it is stored in both rows. Give one of the"
    " objects a copy.deepcopy"
)
_APART = "%s of a new object differs from its columns, and these are stored. Assign it again after a change within it"
_BOTH = "a handler has changed %s and the same column by itself, so one of these changes may be lost. Change only one"

_logger = logging.getLogger(__name__)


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

    def renewed(self) -> "_Seen":
        with suppress(Exception):  # not every value can be copied
            return _Seen(self.attribute, self.value, self._dialect)
        return self


class InPlace:
    """Copies of the changeable values of some objects."""

    def __init__(self, dialect: Dialect) -> None:
        self._dialect = dialect
        self._seen: dict[tuple[State, str], _Seen] = {}
        self._replaced: list[tuple[str, _Seen]] = []
        self._places: dict[int, list[tuple[State, str]]] | None = None  # of each value, during a flush
        self._renewed: set[tuple[State, str]] = set()  # changed during this flush, but before a statement with them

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

    def note_new(self, state: State) -> None:
        """Remember the values of a new object. It is unknown whether a composite or its column was changed last."""
        for composite in state.mapper.composites:
            value, seen = state.dict.get(composite.key), self._seen.get((state, composite.key))
            if may_change(value) and (seen is None or seen.value is not value):
                with suppress(Exception):  # not every value can be compared
                    parts = zip(composite.props, _parts_of(value), strict=False)
                    if any(part != state.dict.get(each.key) for each, part in parts):
                        _warn_once(_APART, _name(state, composite.key))
        self.note(state)

    def note_assignment(self, state: State, column: MapperProperty[Any], assigned: object) -> None:
        """Let an assignment to a column override what was changed before in that part of a composite."""
        for composite in (each for each in state.mapper.composites if column in each.props):
            value, seen = state.dict.get(composite.key), self._seen.get((state, composite.key))
            if seen is None or seen.value is not value:
                if may_change(value):
                    self._watch(state, composite.key, value)
            elif (index := list(composite.props).index(column)) < len(seen.copies):
                has_changed = seen.copies[index].differs_from(seen.parts()[index][0])
                seen.renew_part(index)
                if has_changed and seen.copies[index].differs_from(assigned):
                    _warn_once(_BOTH, _name(state, composite.key))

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
        if changed:
            _warn_of_shared(changed, states)
        for (state, key), seen in changed.items():
            if state.dict.get(key) is seen.value:
                _flag(state, key, seen)
                self._watch(state, key, seen.value)
        for state in states:
            if not state.has_identity and state.mapper.composites:  # the handler's first use may have created one
                self.note_new(state)
        for state, attribute in skipped_assignments(states):
            if self._only_looks_equal(state, attribute):
                flag_modified(state.obj(), attribute.key)

    def note_sent(self, values: Iterable[object]) -> None:
        """Take the values in a statement of a flush as they are now, with the changes of listeners."""
        if self._places is None:
            self._places = {}
            for place, each in self._seen.items():
                self._places.setdefault(id(each.value), []).append(place)
        for value in values:
            for place in self._places.get(id(value), ()):
                if (seen := self._seen.get(place)) and seen.has_changed:
                    self._renewed.add(place)
                    self._watch(*place, seen.value)

    def check_stored(self, is_deleted: Callable[[State], bool]) -> None:
        """Check at the end of a flush, while objects still have their history, that it has sent all changes.

        Raises:
            InvalidRequestError: a listener or another task has made a change that the flush has missed.
        """
        renewed, self._renewed, self._places = self._renewed, set(), None
        for (state, key), seen in list(self._seen.items()):
            if seen.is_collection or state.was_deleted or is_deleted(state):
                continue
            if seen.has_changed:
                is_stored = self._has_followed(state, key, seen)
                self._watch(state, key, seen.value)
            else:
                is_stored = (state, key) not in renewed or _is_written(state, key)
            if not is_stored:
                raise InvalidRequestError(_UNSENT.format(_name(state, key)))

    def _only_looks_equal(self, state: State, attribute: ColumnProperty[Any]) -> bool:
        key = attribute.key
        with suppress(Exception):  # not every value can be copied
            old = self._seen.get((state, key)) or _Seen(attribute, state.committed_state[key], self._dialect)
            return old.copies[0].differs_from(state.dict[key])
        return True

    def _has_followed(self, state: State, key: str, changed: _Seen) -> bool:
        """Return whether the row has what became of a value: the parts of a composite, or a listener's replacement."""
        if key not in state.mapper.composites:
            return state.dict.get(key) is not changed.value and _is_written(state, key)
        columns = (state.dict.get(each.key) for each in state.mapper.composites[key].props)
        return not any(
            old.differs_from(part) and part is not column and Copy(part, kind, self._dialect).differs_from(column)
            for old, (part, kind), column in zip(changed.copies, changed.parts(), columns, strict=False)
        )

    def _watch(self, state: State, key: str, value: object) -> None:
        with suppress(Exception):  # not every value can be copied
            if not (seen := _Seen(state.mapper.attrs[key], value, self._dialect)).has_changed:
                self._seen[state, key] = seen
                return
        self._seen.pop((state, key), None)
        _warn_once(_UNWATCHED, _name(state, key))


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
            now = state.dict.get(column.key, part)
            if column.key in state.committed_state and now is not part and copy.differs_from(now):
                _warn_once(_BOTH, _name(state, key))
            setattr(state.obj(), column.key, part)


def _is_written(state: State, key: str) -> bool:
    """Return whether a flush has stored a column. If the database has a say in it, it is unloaded by now."""
    return state.key is None or key not in state.dict or state.attrs[key].history.has_changes()


def _name(state: State, key: str) -> str:
    return f"{state.class_.__name__}.{key}"


def _warn_of_shared(changed: dict[tuple[State, str], _Seen], states: Collection[State]) -> None:
    """Look for a part of a changed value that two objects have. The sharing may have come before the change.

    Loaded values share nothing, so only changed and assigned ones are searched.
    """
    assigned = ((state, key) for state in states for key in (*state.committed_state, *state.mapper.composites.keys()))
    places = [(state, key) for state, key in (*changed, *assigned) if key not in state.mapper.relationships]
    if len({state for state, _ in places}) < 2:
        return
    suspects = {part for seen in changed.values() for part in _ids_within(seen.value)}
    owners: dict[int, tuple[State, str]] = {}
    for state, key in dict.fromkeys(places):
        for part in suspects & _ids_within(state.dict.get(key)):
            if (owner := owners.setdefault(part, (state, key)))[0] is not state:
                _warn_once(_SHARED, _name(*owner), _name(state, key))


def _ids_within(value: object) -> set[int]:
    """Return the ids of a value, and of its containers and dataclasses. Other objects may lead to the application."""
    ids, waiting = set[int](), [value] if may_change(value) else []
    for part in waiting:
        if id(part) not in ids:
            ids.add(id(part))
            inner: Any = part if isinstance(part, dict | list) else getattr(part, "__dict__", ())
            waiting += [
                each
                for each in (inner.values() if isinstance(inner, dict) else inner)
                if isinstance(each, dict | list | set) or (is_dataclass(each) and may_change(each))
            ]
    return ids


@lru_cache(1_024)
def _warn_once(message: str, *names: str) -> None:
    _logger.warning(message, *names)


def _parts_of(composite: Any) -> list[Any]:
    if hasattr(composite, "__composite_values__"):
        return list(composite.__composite_values__())
    return [getattr(composite, each.name) for each in fields(composite)]
