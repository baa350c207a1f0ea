"""`InPlace`: notices changes within the values of mapped objects, such as a list in a JSON column.

SQLAlchemy sees only assignments. It also replaces lists when it loads an object again, while a handler may still hold
the old ones. And while it stores objects, a listener or another task may change a value that is then not sent.
"""

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache
from typing import Any, NamedTuple

from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm.attributes import flag_modified

from calliope.domain.projections.sql.orm.guards import State

_SIGNS_OF_RECORDS = ("__dataclass_fields__", "__pydantic_fields_set__", "__composite_values__")

_BY_IDENTITY: object = object.__eq__

_UNSENT = (
    "{} was changed while objects were stored, and that change was not sent. A listener must change it in"
    " before_insert or before_update of its own object, and call flag_modified. Other tasks must wait"
)
_UNWATCHED = (
    "a view cannot notice changes within a value of %s, because that differs from its own copy. After such a change,"
    " call flag_modified"
)

_logger = logging.getLogger(__name__)


class _Seen(NamedTuple):
    value: Any
    copy: Any
    copier: Callable[[Any], Any]

    @property
    def has_changed(self) -> bool:
        return _differs(self.value if self.copier is deepcopy else self.copier(self.value), self.copy)

    def renewed(self) -> "_Seen":
        return self._replace(copy=self.copier(self.value))


class InPlace:
    """Copies of the changeable values of some objects."""

    def __init__(self) -> None:
        self._seen: dict[tuple[State, str], _Seen] = {}
        self._replaced: list[tuple[str, _Seen]] = []
        self._sent: dict[int, _Seen] = {}  # by the identity of the value

    def note(self, state: State, *, by_handler: bool = True) -> None:
        """Remember the new values of an object. Changes within the known ones are still noticed.

        A value that the handler has replaced by an assignment no longer matters. If a query has replaced it, another
        task may have changed it meanwhile.
        """
        collections = [each.key for each in state.mapper.relationships if each.uselist]
        _create_composites(state)
        for key in (*state.mapper.column_attrs.keys(), *state.mapper.composites.keys(), *collections):
            value, old = state.dict.get(key), self._seen.pop((state, key), None)
            if old is not None and old.value is value:
                self._seen[state, key] = old
                continue
            is_assigned = by_handler and key in state.committed_state and key in state.dict and key not in collections
            if old is not None and not is_assigned:
                self._replaced.append((_name(state, key), old.renewed() if by_handler or key in collections else old))
            if can_change(value):
                self._watch(state, key, _members if key in collections else deepcopy)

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
        for (state, key), seen in list(self._seen.items()):
            if seen.copier is deepcopy and state.dict.get(key) is seen.value and seen.has_changed:
                if key in state.mapper.composites:
                    setattr(state.obj(), key, seen.value)  # that sets its columns
                else:
                    flag_modified(state.obj(), key)
                self._watch(state, key, deepcopy)

    def note_sent(self, values: Iterable[object]) -> None:
        """Remember the values of a statement that stores objects. They include what listeners have changed."""
        for value in filter(can_change, values):
            if not (seen := _Seen(value, deepcopy(value), deepcopy)).has_changed:
                self._sent[id(value)] = seen

    def check_stored(self) -> None:
        """Raise `InvalidRequestError` if a value has changed while objects were stored, unless it was sent so."""
        sent, self._sent = self._sent, {}
        for (state, key), seen in list(self._seen.items()):
            if is_composite := key in state.mapper.composites:
                _create_composites(state)
            now = state.dict.get(key)
            if is_composite and now is not seen.value and not _differs(now, seen.value):
                self._seen[state, key] = seen.renewed()  # SQLAlchemy has made an equal one from the stored columns
            elif seen.copier is deepcopy and not state.was_deleted:
                if (as_sent := sent.get(id(now))) is not None:
                    self._seen[state, key] = as_sent if now is seen.value else seen.renewed()
                if (as_sent or seen).has_changed:
                    raise InvalidRequestError(_UNSENT.format(_name(state, key)))

    def _watch(self, state: State, key: str, copier: Callable[[Any], Any]) -> None:
        seen = self._seen[state, key] = _Seen(state.dict[key], copier(state.dict[key]), copier)
        if seen.has_changed:
            del self._seen[state, key]
            _warn_once(_name(state, key))


def _create_composites(state: State) -> None:
    for composite in state.mapper.composites:
        if all(each.key in state.dict for each in composite.props):
            getattr(state.obj(), composite.key)  # SQLAlchemy creates the value only at its first use


def _name(state: State, key: str) -> str:
    return f"{state.class_.__name__}.{key}"


@lru_cache(1_024)
def _warn_once(name: str) -> None:
    _logger.warning(_UNWATCHED, name)


def _members(collection: Any) -> list[int]:
    return [id(each) for each in (collection.values() if isinstance(collection, dict) else collection)]


def _differs(value: Any, copy: Any) -> bool:
    """Compare as a stored text would: there `true` is not `1`, NaN equals NaN, and objects have no identity."""
    if value is copy:
        return False
    if isinstance(value, dict) and isinstance(copy, dict):
        return value.keys() != copy.keys() or any(_differs(each, copy[key]) for key, each in value.items())
    if isinstance(value, list | tuple) and isinstance(copy, list | tuple):
        return len(value) != len(copy) or any(map(_differs, value, copy))
    if type(value) is not type(copy):
        return True
    if type(value).__eq__ is _BY_IDENTITY:
        with suppress(RecursionError, TypeError):
            return (state := value.__getstate__()) is None or _differs(state, copy.__getstate__())
    return bool(value != copy)


def can_change(value: object) -> bool:
    """Return whether a value of a column can change in place."""
    is_record = any(hasattr(value, sign) for sign in _SIGNS_OF_RECORDS)
    return is_record or isinstance(value, (list, dict, set, bytearray))
