"""The keys that pydantic has chosen for the classes inside a model. Only the model's core schema tells them.

A dataclass or a `TypedDict` gets the aliases of the model around it, and `Json[…]` stores its value as one text. The
layout of a class shows neither, so a `StoredAs` there would have no effect.
"""

from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from calliope.events.values.parts import CLASSES_REMEMBERED_MAX
from crdts.elements.marks import hints_of, stored_names_of

_WITH_FIELDS = ("model-fields", "typed-dict", "dataclass-args")

_NO_SCHEMAS = ("metadata", "default", "definitions")
"""The entries of a schema that are not followed. A definition counts only where it is used."""


class _Field(NamedTuple):
    """A field at one place in a model. It is hidden if the layouts of the classes do not lead to its stored key."""

    owner: type
    name: str
    schema: Mapping[str, Any]
    is_hidden: bool


@lru_cache(CLASSES_REMEMBERED_MAX)
def refuse_hidden_names(model: type) -> None:
    """Raise `TypeError` if a `StoredAs` inside a model would have no effect."""
    for owner, name, _, is_hidden in _fields_in(model):
        if is_hidden and name in (stored := stored_names_of(owner)):
            raise TypeError(
                f"the StoredAs of {owner.__qualname__}.{name} would have no effect in {model.__qualname__}, where"
                f" pydantic chooses the keys. In its place, write Field(serialization_alias={stored[name]!r},"
                f" validation_alias=AliasChoices({stored[name]!r}, …)), with the field's new key as the second choice"
            )


@lru_cache(CLASSES_REMEMBERED_MAX)
def aliases_in(model: type) -> Mapping[tuple[type, str], str]:
    """Return the name of the field for each class inside a model and each further key that it reads."""
    found: dict[tuple[type, str], str] = {}
    for owner, name, schema, _ in _fields_in(model):
        alias = schema.get("validation_alias", [])  # a key, a path, or a list of paths
        paths = alias if alias and isinstance(alias[0], list) else [[alias] if isinstance(alias, str) else alias]
        found |= {(owner, path[0]): name for path in paths if path}
    return found


def _fields_in(model: type) -> Iterator[_Field]:
    hints_of(model)  # completes a model that names a class that is defined after it
    root = getattr(model, "__pydantic_core_schema__", None)
    definitions = {each["ref"]: each for each in root.get("definitions", ())} if isinstance(root, dict) else {}
    waiting: list[tuple[Any, Any, bool]] = [(root, None, False)]
    seen = set[tuple[int, bool]]()
    while waiting:
        part, owner, is_hidden = waiting.pop()
        if not isinstance(part, dict | list | tuple) or (id(part), is_hidden) in seen:
            continue
        seen.add((id(part), is_hidden))
        if not isinstance(part, dict) or not isinstance(kind := part.get("type"), str):  # such as a union's choices
            waiting += [(each, owner, is_hidden) for each in (part.values() if isinstance(part, dict) else part)]
            continue
        owner = part["cls"] if isinstance(part.get("cls"), type) else owner
        if kind == "definition-ref":
            waiting.append((definitions.get(part["schema_ref"]), owner, is_hidden))
        elif kind in _WITH_FIELDS and owner is not None:
            for field in _own_fields(part, owner, is_hidden=is_hidden):
                yield field
                waiting.append((field.schema["schema"], None, field.is_hidden))
            waiting.append((part.get("extras_schema"), None, True))
        else:
            inner = [each for key, each in part.items() if key not in _NO_SCHEMAS]
            waiting += [(each, owner, is_hidden or kind == "json") for each in inner]


def _own_fields(schema: Mapping[str, Any], owner: type, *, is_hidden: bool) -> Iterator[_Field]:
    fields = schema["fields"]
    for name, each in fields.items() if isinstance(fields, dict) else [(each["name"], each) for each in fields]:
        # The layout of a model has its aliases.
        has_other_key = schema["type"] != "model-fields" and each.get("serialization_alias", name) != name
        yield _Field(owner, name, each, is_hidden or has_other_key)
