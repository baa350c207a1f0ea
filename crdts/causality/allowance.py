"""How much one change may contain, so that far too much is refused before it is copied.

A CRDT copies the values that it is given, and a small value can be huge as a copy: a list may contain the same list a
thousand times. A node also limits its updates. It checks them exactly when it encodes them; the checks here only end
the work early where that must fail.
"""

import sys
from collections.abc import Callable, Collection, Iterable
from contextvars import ContextVar
from itertools import batched, islice
from typing import Any, NamedTuple, NoReturn

import msgspec

from crdts.causality.bounded import TooLargeError, encode_within
from crdts.causality.encoded_value import EncodedValue
from crdts.errors import UpdateInterruptedError

VALUE_BYTES_MAX = 64 * 1024 * 1024
"""The largest list, tuple, dictionary or dataclass in a CRDT, encoded."""

USE_A_FILE = "keep a photo or a document in a File of a record, from node.files.add"

WRITERS_BYTES_MAX = 750_000
"""How many bytes of writers one operation on a node names. A payload there has at most 768 KiB."""

_NUMBERS_BYTES = 64
"""Enough for a writer's counter and two totals, with the headers of MessagePack."""

_SMALL_BYTES = 512
"""For smaller values, the limit on the number of operations is enough."""

_COPIES_MAX = 3
"""How often a value may be counted: a method such as `extend` first checks all its values, and then stores them."""


class Allowance(NamedTuple):
    """The limits of the changes that a function makes.

    Attributes:
        operations: their number.
        operation_bytes: the size of each one.
        total_bytes: the size of all.
        copied_bytes: the size of the large values that the function has stored so far.
    """

    operations: int
    operation_bytes: int
    total_bytes: int
    copied_bytes: int = 0

    def call[T](self, function: Callable[[T], object], value: T) -> object:
        """Call a function that changes a value, within these limits."""
        token = _current.set(self)
        try:
            return function(value)
        except UpdateInterruptedError as error:  # from a map; but a refused update keeps none of its changes
            cause = error.__cause__
            while isinstance(cause, UpdateInterruptedError):
                cause = cause.__cause__
            if isinstance(cause, TooLargeError):
                raise cause from None
            raise
        finally:
            _current.reset(token)

    def refuse_count(self) -> NoReturn:
        """Raise the error for too many operations."""
        raise TooLargeError(f"an update has at most {self.operations} operations, not {self.operations + 1} or more")

    def refuse_size(self) -> NoReturn:
        """Raise the error for an operation that is too large."""
        raise TooLargeError(
            f"an operation has at most {self.operation_bytes} bytes, and this one has more; {USE_A_FILE}"
        ) from None


UNLIMITED = Allowance(sys.maxsize - 1, sys.maxsize, sys.maxsize)

_current = ContextVar("allowance", default=UNLIMITED)

allowance = _current.get

_measure_into = msgspec.msgpack.Encoder(
    enc_hook=lambda part: part.data if type(part) is EncodedValue else None
).encode_into


def writers_in_pieces(writers: Collection[str], *, times: int = 1) -> list[tuple[str, ...]]:
    """Split writers so that one operation on a node can name each piece so many times. There is at least one piece."""
    longest = max((len(writer.encode()) for writer in writers), default=0)
    return [*batched(writers, WRITERS_BYTES_MAX // (times * (longest + _NUMBERS_BYTES)), strict=False)] or [()]


def check_size(value: Any, *, is_stored: bool = True) -> None:
    """Raise `TooLargeError` for a value with parts that is far too large. Its stored form may have another size."""
    allowed = allowance()
    try:
        bytes_max = VALUE_BYTES_MAX if allowed is UNLIMITED else allowed.operation_bytes
        size = len(encode_within(value, bytes_max, _measure_into))
    except TooLargeError:
        if allowed is not UNLIMITED:
            allowed.refuse_size()
        raise TooLargeError(f"a value has at most {VALUE_BYTES_MAX} bytes, and this one has more") from None
    except TypeError, ValueError, OverflowError, RecursionError:  # copying meets the same part, and explains it
        return
    if size > _SMALL_BYTES and is_stored and allowed is not UNLIMITED:
        _current.set(allowed._replace(copied_bytes=allowed.copied_bytes + size))
        if allowed.copied_bytes > _COPIES_MAX * allowed.total_bytes:
            raise TooLargeError(f"an update has at most {allowed.total_bytes} bytes, and this one has more")


def few[T](items: Iterable[T]) -> list[T]:
    """Return items that each become an operation; raise `TooLargeError` before an iterator yields too many."""
    allowed = allowance()
    taken = list(islice(items, allowed.operations + 1))
    if len(taken) > allowed.operations:
        allowed.refuse_count()
    return taken


def few_distinct[T](items: Iterable[T]) -> Iterable[T]:
    """Return what `few` does, but each item once."""
    allowed, taken = allowance(), dict[T, None]()
    for item in items:
        taken[item] = None
        if len(taken) > allowed.operations:
            allowed.refuse_count()
    return taken
