"""Numbers, text and bytes in the form in which they are stored.

An *atom* is a value without parts. Calls such as `int.__int__(value)` drop a subclass without running its own methods:
`str(member)` may return the name of an enum's member in place of its text.
"""

from math import isnan
from typing import Any

from crdts.support.shortening import shortened

INT_MIN, INT_MAX = -(2**63), 2**64 - 1
ATOMS = (str, int, float, bytes, type(None))


def kept_atom(value: Any) -> Any:
    """Return an instance of one of `ATOMS` without its subclass. True stays True.

    Raises:
        ValueError: NaN, an int beyond 64 bits, text that UTF-8 cannot encode.
    """
    if isinstance(value, str):
        return _text(value)
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, bytes):
        return bytes(value)
    if isinstance(value, int):
        if not INT_MIN <= value <= INT_MAX:
            raise ValueError(f"an int must fit 64 bits, and this one has {value.bit_length()}")
        return int.__int__(value)
    if isnan(value):
        raise ValueError("NaN is not equal to itself and cannot be stored; use None")
    return float.__float__(value)


def canonical_atom(value: Any) -> Any:
    """Return the same as `kept_atom`, but one form for equal numbers."""
    kept = kept_atom(value)
    return int(kept) if type(kept) is bool or (type(kept) is float and is_int64(kept)) else kept


def is_int64(number: float) -> bool:
    """Return whether a float equals an int that can be stored."""
    return number.is_integer() and INT_MIN <= number <= INT_MAX


def text_key(key: Any) -> str:
    """Return the key of a dictionary in a value; TypeError if it is not a str."""
    if not isinstance(key, str):
        raise TypeError(f"a dictionary in a value must have str keys, not {shortened(key, 100)}")
    return _text(key)


def _text(value: str) -> str:
    text = str.__str__(value)
    if text.isascii():
        return text
    try:
        text.encode()
    except UnicodeEncodeError:
        raise ValueError(f"{shortened(text, 100)} has a lone surrogate, which UTF-8 cannot encode") from None
    return text
