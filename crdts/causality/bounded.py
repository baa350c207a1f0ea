"""Encodes a value only up to a limit, so that a value far beyond it takes no memory.

A small value can have a huge encoding: a list may contain the same megabyte a thousand times. msgspec has no limit, but
it can write into a bytearray, and Python does not let a bytearray grow while a memoryview of it exists.
"""

from collections.abc import Callable
from typing import Any

import msgspec

_FIRST_BYTES = 440
"""Most payloads fit into this buffer, which is small enough for Python's fast allocator."""

_SMALL_BYTES = 100_000
"""A smaller buffer grows sixteenfold, a larger one fourfold."""

_EXCESS_BYTES_MAX = 1024 * 1024
"""How far a value is encoded beyond its limit, for an error with its exact size."""

_first_buffer = bytearray(_FIRST_BYTES).copy  # twice as fast as `bytearray`

_encode_into = msgspec.msgpack.Encoder().encode_into


class TooLargeError(ValueError):
    """The encoding of a value is longer than its limit."""


def encode_within(
    value: object,
    bytes_max: int,
    encode_into: Callable[[Any, bytearray], None] = _encode_into,
    size: int = _FIRST_BYTES,
) -> bytes:
    """Return a value as msgpack, starting with a buffer of `size` bytes.

    Raises:
        TooLargeError: it has far more than `bytes_max` bytes. Below that, the caller can report the exact size.
    """
    buffer = _first_buffer() if size == _FIRST_BYTES else bytearray(size)
    _view = memoryview(buffer) if _IS_BOUNDED else None
    try:
        encode_into(value, buffer)
    except BufferError:
        size_max = bytes_max + min(bytes_max, _EXCESS_BYTES_MAX)
        if size >= size_max:
            raise TooLargeError(f"it has more than {size} bytes, at most {bytes_max} are allowed") from None
    else:
        return b"" + buffer  # twice as fast as `bytes`
    del _view, buffer
    return encode_within(value, bytes_max, encode_into, min(size * (16 if size < _SMALL_BYTES else 4), size_max))


def _can_shorten_viewed_buffer() -> bool:
    """Return whether msgspec can finish in a bytearray that has a memoryview. It does, but does not promise it."""
    buffer = bytearray(_FIRST_BYTES)
    try:
        with memoryview(buffer):
            _encode_into(None, buffer)
    except BufferError:
        return False
    return True


_IS_BOUNDED = _can_shorten_viewed_buffer()
