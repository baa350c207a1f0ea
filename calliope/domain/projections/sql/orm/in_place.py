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

from calliope.domain.projections.sql.orm.copies import differs, may_change, parts_of
from calliope.domain.projections.sql.orm.guards import State

_UNSENT = (
    "{} was changed while objects were stored, and that change was not sent. A listener must change it in"
    " before_insert or before_update of its own object, and call flag_modified. Other tasks must wait"
)
_UNWATCHED = (
    "a view cannot notice changes within a value of %s, because it cannot copy and compare that value. After such"
    " a change, call flag_modified"
)

_logger = logging.getLogger(__name__)


class _Seen(NamedTuple):
    value: Any
    copy: Any
    copier: Callable[[Any], Any]

    @property
    def has_changed(self) -> bool:
        return differs(self.value if self.copier is deepcopy else self.copier(self.value), self.copy)

    def renewed(self) -> "_Seen":
        with suppress(Exception):  # not every value can be copied
            return self._replace(copy=self.copier(self.value))
        return self


class InPlace:
    """Copies of the changeable values of some objects."""

    def __init__(self) -> None:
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
                self._watch(state, key, value, _members if key in collections else deepcopy)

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
                self._watch(state, key, seen.value, deepcopy)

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
                    self._watch(*place, seen.value, seen.copier)

    def check_stored(self, is_deleted: Callable[[State], bool]) -> None:
        """Check at the end of a flush, while objects still have their history, that it has sent all changes.

        Raises:
            InvalidRequestError: a listener or another task has made a change that the flush has missed.
        """
        renewed, self._renewed, self._places = self._renewed, set(), None
        for (state, key), seen in list(self._seen.items()):
            if seen.copier is not deepcopy or state.was_deleted or is_deleted(state):
                continue
            if seen.has_changed:
                is_stored = _has_followed(state, key, seen)
                self._watch(state, key, seen.value, deepcopy)
            else:
                is_stored = (state, key) not in renewed or _is_written(state, key)
            if not is_stored:
                raise InvalidRequestError(_UNSENT.format(_name(state, key)))

    def _watch(self, state: State, key: str, value: object, copier: Callable[[Any], Any]) -> None:
        with suppress(Exception):  # not every value can be copied
            if not (seen := _Seen(value, copier(value), copier)).has_changed:
                self._seen[state, key] = seen
                return
        self._seen.pop((state, key), None)
        _warn_once(_name(state, key))


def _is_written(state: State, key: str) -> bool:
    """Return whether a flush has stored a column. If the database has a say in it, it is unloaded by now."""
    return state.key is None or key not in state.dict or state.attrs[key].history.has_changes()


def _has_followed(state: State, key: str, changed: _Seen) -> bool:
    """Return whether the row has what became of a value: the parts of a composite, or a listener's replacement."""
    if key not in state.mapper.composites:
        return state.dict.get(key) is not changed.value and _is_written(state, key)
    parts = zip(state.mapper.composites[key].props, parts_of(changed.value), parts_of(changed.copy), strict=False)
    return not any(differs(now, old) and differs(now, state.dict.get(column.key)) for column, now, old in parts)


def _name(state: State, key: str) -> str:
    return f"{state.class_.__name__}.{key}"


@lru_cache(1_024)
def _warn_once(name: str) -> None:
    _logger.warning(_UNWATCHED, name)


def _members(collection: Any) -> list[int]:
    return [id(each) for each in (collection.values() if isinstance(collection, dict) else collection)]
