"""Warns of enums with `auto()` in events. An event stores a member's value, which a new member can change."""

import logging
import sys
from contextlib import suppress
from enum import Enum
from typing import Any, get_args, get_type_hints
from weakref import WeakSet

from typing_extensions import Format, get_annotations

from calliope.errors import shortened
from calliope.runtime.hints import is_alias
from crdts.elements.numbering import is_numbered_by_order

_logger = logging.getLogger("calliope")

_examined = WeakSet[type]()


def warn_of_numbered_enums(event_class: type) -> None:
    """Log each enum within a class that `auto()` has numbered. Each class is examined once."""
    waiting: list[Any] = [event_class]
    aliases: list[Any] = []  # an alias may contain itself
    while waiting:
        hint = waiting.pop()
        if is_alias(hint) and hint not in aliases:
            aliases.append(hint)
            waiting.append(hint.__value__)
        waiting += get_args(hint)
        if isinstance(hint, type) and hint not in _examined:
            _examined.add(hint)
            if issubclass(hint, Enum):
                _warn_if_numbered(hint)
            else:
                waiting += _field_types(hint)


def _field_types(declared: Any) -> list[Any]:
    if isinstance(fields := getattr(declared, "model_fields", None), dict):  # pydantic
        return [getattr(field, "annotation", None) for field in fields.values()]
    found = []
    for owner in declared.__mro__:
        for hint in get_annotations(owner, format=Format.FORWARDREF).values():
            with suppress(Exception):  # a hint can fail in any way
                found.append(_evaluated(hint, owner))
    return found


def _evaluated(hint: Any, owner: type) -> Any:
    """Evaluate one hint of a class, so that a faulty one does not hide the others."""
    names = {each.__name__: each for each in (owner, *getattr(owner, "__type_params__", ()))}
    alone = type("Alone", (), {"__annotations__": {"field": hint}})
    module = getattr(sys.modules.get(owner.__module__), "__dict__", {})
    return get_type_hints(alone, dict(vars(owner)) | module | names)["field"]


def _warn_if_numbered(enum: type[Enum]) -> None:
    if is_numbered_by_order(enum):
        _logger.warning(
            "the enum %s is numbered by auto() or by the order of its names, and events store only the number. If you "
            "add, remove or move a member, stored events get other members. Write today's numbers into the class, "
            "which changes no stored data: %s",
            enum.__name__,
            shortened(", ".join(f"{each.name} = {each.value!r}" for each in enum), 300),
        )
