"""Explains why msgspec cannot use the annotations of a class. Its own errors name no class, no field and no remedy."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, ForwardRef, get_args

import msgspec

from calliope.errors import shortened
from calliope.events.layouts import alternatives_of, class_of, type_arguments_of
from crdts.elements.marks import hints_of

_REFUSALS = (TypeError, NameError, RecursionError)


def typed_decoder(payload_type: Any) -> msgspec.msgpack.Decoder[Any]:
    """Return msgspec's decoder for a type.

    Raises:
        TypeError: msgspec refuses the type. The error names the innermost field at fault, and what to write there.
    """
    try:
        return msgspec.msgpack.Decoder(payload_type)
    except _REFUSALS as error:
        raise _refusal(payload_type, error) from None


@contextmanager
def naming_unknown(payload_type: Any) -> Iterator[None]:
    """Raise the error of `typed_decoder` if a block meets an undefined name in the annotations of a type."""
    try:
        yield
    except NameError as error:
        raise _refusal(payload_type, error) from None


def _refusal(payload_type: Any, error: Exception) -> TypeError:
    place = payload_type.__qualname__ if isinstance(payload_type, type) else shortened(payload_type)
    for field, of_field, is_innermost in _refused_fields(payload_type):
        place, error = field, of_field
        if is_innermost:
            break
    return TypeError(f"{place} cannot be stored: {_with_remedy(error)}")


def _refused_fields(payload_type: Any) -> Iterator[tuple[str, Exception, bool]]:
    """Yield each refused field from the outside in, with its error, and whether all classes in its type are usable.

    If a class contains itself in the field at fault, no field has only usable classes.
    """
    classes = _refused_classes(payload_type)
    for declared in classes:  # the list grows
        for name, hint in hints_of(declared).items():
            if (error := _error_of(hint)) is not None:
                inner = _refused_classes(hint)
                classes += [each for each in inner if each not in classes]
                yield f"{declared.__qualname__}.{name}", error, not inner


def _refused_classes(hint: Any) -> list[type]:
    """Return the classes that a type names, and that msgspec refuses by themselves."""
    parts, classes = [hint], dict[type, None]()
    for part in parts:  # the list grows
        with suppress(NameError):  # only a type checker knows the value of an alias
            for each in alternatives_of(part):
                parts += [argument for argument in type_arguments_of(each) if argument not in parts]
                classes[class_of(each) or object] = None
    return [each for each in classes if hints_of(each) and _error_of(each) is not None]


def _error_of(hint: Any) -> Exception | None:
    if unknown := [hint] if isinstance(hint, str) else _unevaluated_in(hint):  # what `hints_of` leaves
        return NameError(f"{unknown[0]!r} has a name that is not defined")
    try:
        msgspec.msgpack.Decoder(hint)
    except _REFUSALS as error:
        return error
    return None


def _unevaluated_in(hint: Any) -> list[str]:
    if isinstance(hint, ForwardRef):
        return [hint.__forward_arg__]
    return [text for each in get_args(hint) for text in _unevaluated_in(each)]


def _with_remedy(error: Exception) -> str:
    if isinstance(error, NameError):
        return f"{error}. Import the name outside of TYPE_CHECKING; `lazy from … import …` avoids a cycle of imports"
    if isinstance(error, RecursionError):
        return "its type alias contains itself. Declare Any; or use pydantic's BaseModel, with JsonValue"
    if "union" not in str(error).lower():
        return f"{error}. Declare another type, or use pydantic's BaseModel"
    return (
        f"{error}. Make each member of the union a msgspec.Struct with tag=True, give each a field of its own, or use"
        " pydantic's BaseModel"
    )
