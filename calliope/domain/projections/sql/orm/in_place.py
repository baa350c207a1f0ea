"""`InPlace`: notices changes within the values of mapped objects, such as a list in a JSON column.

SQLAlchemy sees only assignments. It also replaces lists when it loads an object again, while a handler may still hold
the old ones.
"""

from collections.abc import Callable
from copy import deepcopy
from typing import Any, NamedTuple

from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm.attributes import flag_modified

from calliope.domain.projections.sql.orm.guards import State

_SIGNS_OF_RECORDS = ("__dataclass_fields__", "__pydantic_fields_set__", "__composite_values__")


class _Seen(NamedTuple):
    value: Any
    copy: Any
    copier: Callable[[Any], Any]

    @property
    def has_changed(self) -> bool:
        return _differs(self.copier(self.value), self.copy)


class InPlace:
    """Copies of the changeable values of some objects."""

    def __init__(self) -> None:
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
                if by_handler or old.copier is not deepcopy:
                    old = old._replace(copy=old.copier(old.value))
                self._replaced.append((f"{state.class_.__name__}.{key}", old))
            if can_change(value):
                copier = _members if key in collections else deepcopy
                if not (seen := _Seen(value, copier(value), copier)).has_changed:  # it may compare by identity
                    self._seen[state, key] = seen

    def flag_changes(self) -> None:
        """Tell SQLAlchemy which columns have changed.

        Raises:
            InvalidRequestError: a value has changed that its object no longer has.
        """
        for name, seen in self._replaced:
            if seen.has_changed:
                raise InvalidRequestError(
                    f"a change of an earlier value of {name} would not be stored, because the object was loaded again;"
                    " read the attribute again after each query"
                )
        for state, key in list(self._seen):
            self._flag(state, key)

    def flag_changes_of(self, state: State) -> None:
        """Do the same for an object that is about to be stored, because its listeners may have changed it."""
        for key in state.committed_state.keys() & state.dict.keys() & set(state.mapper.column_attrs.keys()):
            if (seen := self._seen.get((state, key))) and seen.has_changed:  # an assigned copy then looks unchanged
                flag_modified(state.obj(), key)
        self.note(state)
        for key in (*state.mapper.column_attrs.keys(), *state.mapper.composites.keys()):
            self._flag(state, key)

    def _flag(self, state: State, key: str) -> None:
        seen = self._seen.get((state, key))
        if seen and seen.copier is deepcopy and state.dict.get(key) is seen.value and _differs(seen.value, seen.copy):
            if key in state.mapper.composites:
                setattr(state.obj(), key, seen.value)  # that sets its columns
            else:
                flag_modified(state.obj(), key)
            self._seen[state, key] = seen._replace(copy=deepcopy(seen.value))


def _members(collection: Any) -> list[int]:
    return [id(each) for each in (collection.values() if isinstance(collection, dict) else collection)]


def _differs(value: Any, copy: Any) -> bool:
    """Compare as a stored text would: there `true` is not `1`."""
    if isinstance(value, dict) and isinstance(copy, dict):
        return value.keys() != copy.keys() or any(_differs(each, copy[key]) for key, each in value.items())
    if isinstance(value, list) and isinstance(copy, list):
        return len(value) != len(copy) or any(map(_differs, value, copy))
    return type(value) is not type(copy) or bool(value != copy)


def can_change(value: object) -> bool:
    """Return whether a value of a column can change in place."""
    is_record = any(hasattr(value, sign) for sign in _SIGNS_OF_RECORDS)
    return is_record or isinstance(value, (list, dict, set, bytearray))
