"""`EncodedValue`: the plain form of a value that msgpack has no type for, such as a date.

Byte form: a msgpack extension of type `EXTENSION`. `crdts.elements.typed` describes its data. Decoding an operation or
a state never looks into the data, so a replica keeps and sends on what it cannot read.
"""

from collections.abc import Iterable
from typing import Any, ClassVar, final

import msgspec

EXTENSION = 1


@final
class EncodedValue:
    """A date, an enum, a dataclass or a similar value in its stored form.

    A CRDT shows one in place of a value that this program cannot rebuild, usually because its class is not `storable`
    here. Pass it to any method that takes an element or a value: it stands for the original.

    Attributes:
        data: The stored bytes. They decide whether two values are equal.
    """

    __slots__ = ("data",)

    _was_created: ClassVar[bool] = False

    def __init__(self, data: bytes) -> None:
        if type(data) is not bytes:
            raise TypeError(f"the data of an EncodedValue must be bytes, not {type(data).__name__}")
        self.data = data
        EncodedValue._was_created = True

    def __eq__(self, other: object) -> bool:
        return self.data == other.data if type(other) is EncodedValue else NotImplemented

    def __hash__(self) -> int:
        return hash(self.data)

    def __reduce__(self) -> tuple[type[EncodedValue], tuple[bytes]]:
        return EncodedValue, (self.data,)  # `has_encoded` relies on the call of `__init__`

    def __repr__(self) -> str:
        return f"EncodedValue({self.data!r})"


def has_encoded(values: Iterable[Any]) -> bool:
    """Return whether one of some values is an `EncodedValue`.

    Looking takes four times as long as copying a list. So a program that has never had such a value does not look.
    """
    return EncodedValue._was_created and EncodedValue in map(type, values)  # noqa: SLF001 - the class of this module


def to_extension(value: Any) -> msgspec.msgpack.Ext:
    """Return an `EncodedValue` for msgspec to encode; TypeError for any other value."""
    if type(value) is not EncodedValue:
        raise TypeError(f"a {type(value).__name__} is not a plain value")
    return msgspec.msgpack.Ext(EXTENSION, value.data)


def from_extension(code: int, data: memoryview) -> EncodedValue:
    """Return the value of an extension that msgspec has decoded; ValueError if it has another type."""
    if code != EXTENSION:
        raise ValueError(f"an extension of type {code} is not a plain value")
    return EncodedValue(bytes(data))
