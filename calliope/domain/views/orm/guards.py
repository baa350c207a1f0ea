"""Notices each change of an object that a view has handed out, so that no change is lost in silence.

The listeners are on the application's classes, but they ignore all objects that no view has handed out.
"""

from collections.abc import Callable
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from sqlalchemy import Connection, event, inspect
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import InstanceState, Mapper, MapperProperty, Session

State = InstanceState[Any]

Watcher = Callable[[State, MapperProperty[Any], str, Any], None]
"""Gets the object, its attribute, the name of SQLAlchemy's event and the value, before a change. It may refuse that."""

_watchers: WeakKeyDictionary[State, Watcher] = WeakKeyDictionary()
_listened: WeakSet[Mapper[Any]] = WeakSet()


def watch(state: State, watcher: Watcher) -> None:
    """Tell a function about the changes of an object from now on."""
    _watchers[state] = watcher
    if state.mapper not in _listened:
        _listened.add(state.mapper)
        for attribute in (*state.mapper.column_attrs, *state.mapper.relationships):
            for name in ("set", "append", "remove", "modified"):
                event.listen(getattr(state.class_, attribute.key), name, partial(_tell, attribute, name), raw=True)


def freeze(state: State) -> None:
    """Refuse changes of an object, unless it is in a session that would store them."""
    watch(state, _refuse)


def reading_session(connection: Connection) -> Session:
    """Return a session whose objects refuse changes once it is closed."""
    session = Session(connection, autoflush=False)
    event.listen(session, "loaded_as_persistent", lambda _, loaded: freeze(inspect(loaded)))
    return session


def _tell(attribute: MapperProperty[Any], name: str, state: State, value: Any, *_: Any, **__: Any) -> None:
    if (watcher := _watchers.get(state)) is not None:
        watcher(state, attribute, name, value)


def _refuse(state: State, attribute: MapperProperty[Any], name: str, value: Any) -> None:
    if state.session is None:
        raise InvalidRequestError(
            f"a change of {attribute} would not be stored, because this object is from a query of the view or from an"
            " earlier event; change an object in the handler that got it from `rows.get` or `rows.fetch`"
        )
