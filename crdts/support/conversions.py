"""Advice for errors about a value that looks right but has another type, such as Django's choices and lazy texts."""

from decimal import Decimal
from enum import Enum

from crdts.support.shortening import shortened


def is_like_text(value: object) -> bool:
    """Return whether a value has the methods of a str, but another type."""
    return type(value) is not str and hasattr(value, "casefold") and not isinstance(value, type)


def conversion_advice(value: object, wanted: type) -> str:
    """Return the end of a message that names a value's type and its conversion; "" if no conversion is known."""
    conversion = "" if type(value) is wanted else _conversion(value, wanted)
    if not conversion:
        return ""
    name = type(value).__name__
    shown = f"{name} (a lazy text)" if name == "__proxy__" else name
    return f"; its type is {shown}: convert it to {wanted.__name__} with `{conversion}`"


def shown_non_text(value: object, length: int = 120) -> str:
    """Return a value for "must be a str, not …", with advice if it looks like a str."""
    return shortened(value, length) + text_advice(value)


def text_advice(value: object) -> str:
    """Return `conversion_advice` for a value that looks like a str; "" for any other."""
    return conversion_advice(value, str) if is_like_text(value) else ""


def _conversion(value: object, wanted: type) -> str:
    if isinstance(value, Enum):
        return "member.value" if type(value.value) is wanted else ""
    if wanted is str and is_like_text(value):
        # `str(text)` and an f-string leave Django's SafeString as it is, and a lazy text can turn into one.
        return '"".join(str(text))'
    if wanted is Decimal and isinstance(value, float):
        return "Decimal(str(value))"  # without `str`, 0.1 would get 55 digits
    if isinstance(value, str | int) and issubclass(wanted, Decimal | Enum):
        return f"{wanted.__name__}(value)"
    return ""
