"""Converts pydantic models to plain data and back. It does not import pydantic, which may not be installed.

`model_dump` and `model_validate` only pass their arguments to a model's serializer and validator, but that takes longer
than the work itself. So these two are called directly, unless the model overrides the methods.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from calliope.limits import REQUEST_BYTES_MAX
from calliope.runtime.text_values import with_texts
from crdts.causality.bounded import TooLargeError, encode_within


def is_pydantic(payload_type: Any) -> bool:
    """Recognise a pydantic model by its methods."""
    return hasattr(payload_type, "model_validate") and hasattr(payload_type, "model_dump")


def dumper_of(model_class: Any, bytes_max: int) -> Callable[[Any], Any]:
    """Return a function that gives the data from which a model is validated: with aliases, without computed fields.

    It raises `TooLargeError` for a model that is far larger than `bytes_max`, because pydantic would copy all of it. A
    serializer may shorten a field, so the margin is wide.
    """
    held_max = max(bytes_max, REQUEST_BYTES_MAX)
    direct_class = model_class if _is_inherited(model_class, "model_dump") else None
    has_other_types = False  # until one is met, the data need no further pass

    def fields_of(part: Any) -> Any:
        nonlocal has_other_types
        if hasattr(part, "__pydantic_fields_set__"):
            return part.__dict__
        has_other_types = True
        return None

    measure_into = msgspec.msgpack.Encoder(enc_hook=fields_of).encode_into

    def dump(model: Any) -> Any:
        try:
            encode_within(model, held_max, measure_into)
        except TooLargeError:
            raise TooLargeError(f"it has more than {held_max} bytes, at most {bytes_max} are allowed") from None
        except TypeError, ValueError, OverflowError, RecursionError:  # its serializer may know how to store that part
            pass
        if type(model) is direct_class:
            data = model.__pydantic_serializer__.to_python(model, by_alias=True, round_trip=True, warnings=False)
        else:
            data = model.model_dump(by_alias=True, round_trip=True, warnings=False)
        return with_texts(data) if has_other_types else data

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
