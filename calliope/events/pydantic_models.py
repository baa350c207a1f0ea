"""Converts pydantic models to plain data and back. It does not import pydantic, which may not be installed.

`model_dump` and `model_validate` only pass their arguments to a model's serializer and validator, but that takes longer
than the work itself. So these two are called directly, unless the model overrides the methods.
"""

from collections.abc import Callable
from typing import Any


def is_pydantic(payload_type: Any) -> bool:
    """Recognise a pydantic model by its methods."""
    return hasattr(payload_type, "model_validate") and hasattr(payload_type, "model_dump")


def dumper_of(model_class: Any) -> Callable[[Any], Any]:
    """Return a function that gives the data from which a model is validated: with aliases, without computed fields."""
    direct_class = model_class if _is_inherited(model_class, "model_dump") else None

    def dump(model: Any) -> Any:
        if type(model) is direct_class:
            return model.__pydantic_serializer__.to_python(model, by_alias=True, round_trip=True, warnings=False)
        return model.model_dump(by_alias=True, round_trip=True, warnings=False)

    return dump


def validator_of(model_class: Any) -> Callable[[Any], Any]:
    """Return a function that makes a model from plain data."""
    # A strict model would reject dates, UUIDs and decimals, because they are stored as text.
    if _is_inherited(model_class, "model_validate"):
        return lambda data: model_class.__pydantic_validator__.validate_python(data, strict=False)
    return lambda data: model_class.model_validate(data, strict=False)


def _is_inherited(model_class: Any, method_name: str) -> bool:
    """Return whether a model has a method of pydantic's `BaseModel` itself."""
    owner = next((cls for cls in getattr(model_class, "__mro__", ()) if method_name in vars(cls)), None)
    return owner is not None and owner.__module__ == "pydantic.main" and owner.__qualname__ == "BaseModel"
