"""Keeps the values of an object from changing in place after its handler has returned. Nothing would store that."""

from functools import partial
from typing import Any, NoReturn

from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.ext.mutable import Mutable

from calliope.domain.projections.sql.orm.copies import may_change
from calliope.domain.projections.sql.orm.guards import State


def _refuse(*_: object, **__: object) -> NoReturn:
    raise InvalidRequestError(
        "a change of this list or dict would not be stored, because its object is from an earlier event; change an"
        " object in the handler that got it from `rows.get` or `rows.fetch`, or change a `copy.deepcopy`"
    )


class _List(list[Any]):
    append = extend = insert = remove = pop = clear = sort = reverse = _refuse
    __setitem__ = __delitem__ = __iadd__ = __imul__ = _refuse

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)  # so that a copy is a plain list


class _Dict(dict[Any, Any]):
    update = setdefault = pop = popitem = clear = __setitem__ = __delitem__ = __ior__ = _refuse

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


class _UnguardedError(Exception):
    """The value can change, and has no read-only form."""


def seal(state: State) -> None:
    """Replace the lists and dicts in an object's columns with read-only copies. Withhold other changeable values."""
    for attribute in (*state.mapper.column_attrs, *state.mapper.composites):
        if may_change(value := state.dict.get(attribute.key)):
            try:
                state.dict[attribute.key] = _read_only(value)
            except _UnguardedError:
                for each in (attribute, *getattr(attribute, "props", ())):  # a composite is made again from its columns
                    state.dict.pop(each.key, None)
                    state.callables = {**(state.callables or {}), each.key: partial(_withhold, attribute.key)}


def _read_only(value: object) -> object:
    is_plain = type(value) in (list, dict, _List, _Dict) or isinstance(value, Mutable)
    if is_plain and isinstance(value, list):
        return _List(map(_read_only, value))
    if is_plain and isinstance(value, dict):
        return _Dict({key: _read_only(each) for key, each in value.items()})
    if may_change(value):
        raise _UnguardedError
    return value


def _withhold(key: str, state: State, *_: object) -> NoReturn:
    raise InvalidRequestError(
        f"{state.class_.__name__}.{key} is not available, because this object is from an earlier event, and a change"
        " within the value would not be stored; load the object again with `rows.get` or `view.get`"
    )
