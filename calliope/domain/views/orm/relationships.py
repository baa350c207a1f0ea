"""Finds the loaded relationships that stored objects contradict.

SQLAlchemy leaves a deleted object in its lists, and does not follow a foreign key that was set as a number.
"""

from collections.abc import Collection, Iterable, Iterator
from functools import partial
from typing import Any

from sqlalchemy import ColumnElement, inspect, select
from sqlalchemy.orm import MANYTOONE, PassiveFlag, RelationshipProperty, with_parent
from sqlalchemy.orm.exc import UnmappedColumnError

from calliope.domain.views.orm.effects import Effects
from calliope.domain.views.orm.guards import State

_UNLOADED = sentinel("_UNLOADED")


def outdated(held: Iterable[State], stored: Collection[State]) -> Iterator[tuple[State, str]]:
    """Yield objects with the names of their outdated relationships, after `stored` were added, changed or deleted."""
    for state in held:
        for each in state.mapper.relationships if state.persistent else ():
            if each.key in state.dict and _is_outdated(state, each, stored):
                yield state, each.key


def awaited_parents(state: State, effects: Effects) -> Iterator[str]:
    """Yield the relationships whose key has found no row so far, and may find one now."""
    for each in state.mapper.relationships:
        if each.direction is MANYTOONE and state.dict.get(each.key, _UNLOADED) is None:
            has_key = all(_value(state, column) is not None for column in each.local_columns)
            if has_key and any(map(effects.of, each.mapper.tables)):
                yield each.key


def doubt_parents(state: State, effects: Effects) -> None:
    """Let a parent that may be deleted come from a query. SQLAlchemy would take the object that it still has."""
    for each in state.mapper.relationships:
        if each.direction is MANYTOONE and any(map(effects.has_deleted_from, each.mapper.tables)):
            state.callables = {each.key: partial(_query_parent, each), **(state.callables or {})}


def _query_parent(relationship: RelationshipProperty[Any], state: State, passive: PassiveFlag) -> object:
    attribute = relationship.class_attribute
    parent = attribute.impl.callable_(state, passive)
    if parent is None or state.session is None or not state.persistent or passive != PassiveFlag.PASSIVE_OFF:
        return parent
    return state.session.scalar(select(relationship.entity).where(with_parent(state.obj(), attribute)))


def _is_outdated(state: State, relationship: RelationshipProperty[Any], stored: Collection[State]) -> bool:
    value = state.dict[relationship.key]
    related = (value.values() if isinstance(value, dict) else value) if relationship.uselist else [value]
    members: set[State] = {inspect(each) for each in related if each is not None}
    if any(each.deleted for each in members):
        return True
    if relationship.secondary is not None:
        return any(relationship.secondary in each.mapper.tables for each in stored)
    pairs = relationship.local_remote_pairs or ()
    own = [_value(state, local) for local, _ in pairs]
    if relationship.direction is MANYTOONE and not members:
        return state in stored and None not in own
    for other in members if relationship.direction is MANYTOONE else stored:
        if other.persistent and other.mapper.isa(relationship.mapper):
            theirs = [_value(other, remote) for _, remote in pairs]
            if _UNLOADED not in (*own, *theirs) and (own == theirs) != (other in members):
                return True
    return False


def _value(state: State, column: ColumnElement[Any]) -> object:
    try:
        return state.dict.get(state.mapper.get_property_by_column(column).key, _UNLOADED)
    except UnmappedColumnError:
        return _UNLOADED
