"""Warns of enums with `auto()` in events. An event stores a member's value, which a new member can change."""

import logging
from contextlib import suppress
from enum import Enum
from typing import Any, get_args, get_type_hints
from weakref import WeakSet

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
    with suppress(Exception):  # a hint can fail in any way; the encoder reports those that it needs
        if hasattr(declared, "model_fields"):  # pydantic
            return [field.annotation for field in declared.model_fields.values()]
        return [*get_type_hints(declared).values()]
    return []


def _warn_if_numbered(enum: type[Enum]) -> None:
    if is_numbered_by_order(enum):
        _logger.warning(
            "the enum %s is numbered by auto() or by the order of its names, and events store only the number. If you "
            "add, remove or move a member, stored events get other members. Write today's numbers into the class, "
            "which changes no stored data: %s",
            enum.__name__,
            shortened(", ".join(f"{each.name} = {each.value!r}" for each in enum), 300),
        )
