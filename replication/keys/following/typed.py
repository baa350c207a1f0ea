"""Check that the values of a followed key have the type that the caller has named."""

from dataclasses import replace
from typing import Any

from calliope.flow import Source
from crdts import Crdt
from replication.errors import KeyTypeError
from replication.keys.arguments import checked_type_name
from replication.keys.following.updates import Update
from replication.keys.states.key_writers import known_type


def of_type(updates: Source[Any], crdt_type: object) -> Source[Any]:
    """Return a source of updates that fails at a key of another type. Without a type, return it unchanged.

    Raises:
        TypeError: this is not a CRDT class.
    """
    if crdt_type is None:
        return updates
    type_name = checked_type_name(crdt_type)

    def checked(update: Any) -> Any:
        if not isinstance(update, Update) or update.value.type_name == type_name:
            return update
        return replace(update, value=as_type(update.key, update.value, type_name, exists=not update.is_deleted))

    return updates.map(checked)


def as_type(key: str, value: Crdt, type_name: str, *, exists: bool) -> Crdt:
    """Return the value of a key as `get` would for a type: a deleted key is an empty value of any type.

    Raises:
        KeyTypeError: the key exists with another type.
    """
    if value.type_name == type_name:
        return value
    if exists:
        raise KeyTypeError(key, type_name, value.type_name)
    return known_type(type_name)(value.replica_id)
