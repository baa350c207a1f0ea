"""The defaults of the fields of a dataclass, a struct, an attrs class or a pydantic model."""

from collections.abc import Callable
from dataclasses import dataclass, fields, is_dataclass
from functools import lru_cache
from typing import Any

import msgspec

from calliope.events.values.parts import CLASSES_REMEMBERED_MAX, required_names


@dataclass(frozen=True)
class FromFactory:
    """Stands for a default that a factory makes. The factory is never called, because it may read the clock."""

    factory: Callable[..., Any]


@lru_cache(CLASSES_REMEMBERED_MAX)
def defaults_of(kind: Any) -> dict[str, Any]:
    """Return the defaults of a class with fields, by their names."""
    if issubclass(kind, msgspec.Struct):
        declared = dict(zip(reversed(kind.__struct_fields__), reversed(kind.__struct_defaults__), strict=False))
    elif hasattr(kind, "__attrs_attrs__"):
        declared = {each.name: each.default for each in kind.__attrs_attrs__}
    else:
        found = {each.name: each for each in fields(kind)} if is_dataclass(kind) else kind.model_fields
        declared = {
            name: FromFactory(each.default_factory) if callable(each.default_factory) else each.default
            for name, each in found.items()
        }
        declared["__pydantic_extra__"] = FromFactory(dict)
    required = required_names(kind)
    return {
        name: FromFactory(default.factory) if type(default).__name__ == "Factory" else default  # of msgspec or attrs
        for name, default in declared.items()
        if name not in required and default is not msgspec.NODEFAULT
    }
