"""The byte form of operations and states: plain values in msgpack. Decoding checks everything.

A form is a msgpack array whose first item is the format number. Its fixed part is declared as a type, and
msgspec checks types, ranges and lengths while it decodes. It builds containers as their items arrive, so a header that
claims more items than there are costs nothing. (At worst, each byte takes 88 bytes of memory, the size of an empty
container in Python.) The CRDT's type then checks the content of a state or an argument.
Plain values are None, bool, int, float, str, bytes, `EncodedValue`, tuples and dictionaries, nested at most `DEPTH_MAX`
deep, far less than Python's recursion limit.
"""

from typing import Annotated, Any, Literal, NoReturn

import msgspec

from crdts.causality.encoded_value import EncodedValue, from_extension, to_extension
from crdts.causality.pairs import Pairs, as_array, encode_pairs
from crdts.causality.version_vector import COUNTER_MAX
from crdts.errors import MalformedOperationError

FORMAT = 1
MAPS_DEEP_MAX = 32
VALUES_DEEP_MAX = 32
DEPTH_MAX = 4 + 3 * MAPS_DEEP_MAX + VALUES_DEEP_MAX
NAME_LENGTH_MAX = 255 + 1 + 16
"""The longest name of a writing node: a replica id of 255 characters, "~", and an incarnation of up to 16 digits."""
REPLICAS_MAX = 2**20
INT64_MIN, INT64_MAX = -(2**63), 2**63 - 1

Format = Literal[1]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_LENGTH_MAX)]
Counter = Annotated[int, msgspec.Meta(ge=1, le=COUNTER_MAX)]
Counters = Annotated[dict[Name, Counter], msgspec.Meta(max_length=REPLICAS_MAX)]


_ATOMS = frozenset({type(None), bool, int, float, str, bytes, EncodedValue})
_BYTES = (bytes, bytearray, memoryview)


def _encode_other(value: Any) -> msgspec.Raw | msgspec.msgpack.Ext:
    return encode_pairs(value) if isinstance(value, Pairs) else to_extension(value)


_encoder = msgspec.msgpack.Encoder(enc_hook=_encode_other)
encode_into = _encoder.encode_into
_decoder = msgspec.msgpack.Decoder(ext_hook=from_extension)
_array_decoder = msgspec.msgpack.Decoder(list[Any], ext_hook=from_extension)


def encode(plain: Any) -> bytes:
    """Return the msgpack bytes of a plain value."""
    return _encoder.encode(plain)


def decode[T](decoder: msgspec.msgpack.Decoder[T], data: bytes | memoryview) -> T:
    """Decode `data` as a value of the decoder's type.

    Raises:
        MalformedOperationError: The bytes are not exactly one value of that type.
    """
    if not isinstance(data, _BYTES):
        raise TypeError(f"encoded CRDT data must be bytes, not {type(data).__name__}")
    try:
        return decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, TypeError, ValueError) as error:
        _refuse(error)


def decode_plain(data: msgspec.Raw) -> Any:
    """Return the plain value that a part of a form encodes; see `decode` and `plain`."""
    return plain(decode(_decoder, memoryview(data)))


def decode_counters(data: msgspec.Raw) -> Any:
    """Return the same as `decode_plain`, but a large map from str to int as `Pairs`."""
    array = as_array(memoryview(data))
    if array is not None:
        flat = decode(_array_decoder, array)
        keys, values = flat[::2], flat[1::2]
        if set(map(type, keys)) == {str} and set(map(type, values)) == {int}:
            return Pairs(keys, values)
    return decode_plain(data)


def plain(decoded: Any, depth: int = 0) -> Any:
    """Return a decoded value with its lists as tuples; dictionaries are changed in place.

    Raises:
        MalformedOperationError: The value is nested too deeply.
    """
    if type(decoded) in _ATOMS:
        return decoded
    if depth == DEPTH_MAX:
        raise MalformedOperationError(f"malformed: nested more than {DEPTH_MAX} containers deep")
    if type(decoded) is list:
        if _ATOMS.issuperset(map(type, decoded)):
            return tuple(decoded)
        return tuple([item if type(item) in _ATOMS else plain(item, depth + 1) for item in decoded])
    if type(decoded) is dict:
        if not decoded or _ATOMS.issuperset(map(type, decoded.values())):
            return decoded
        for key, item in decoded.items():
            if type(item) not in _ATOMS:
                decoded[key] = plain(item, depth + 1)
        return decoded
    raise MalformedOperationError(f"malformed: a {type(decoded).__name__} is not a plain value")


def expect(claim: bool, what: str) -> None:  # noqa: FBT001 - reads as an assertion
    """Raise `MalformedOperationError`, with `what` was expected, unless `claim` is true."""
    if not claim:
        raise MalformedOperationError(f"malformed: expected {what}")


def check_replica_id(replica_id: object) -> None:
    """Reject a decoded replica id that no replica can have."""
    expect(isinstance(replica_id, str) and 0 < len(replica_id) <= NAME_LENGTH_MAX, "a replica id")


def encode_integer(number: int) -> int | bytes:
    """Return an int of any size as a plain value: the int itself if it fits 64 bits, otherwise its bytes."""
    if INT64_MIN <= number <= INT64_MAX:
        return number
    return number.to_bytes(number.bit_length() // 8 + 1, "big", signed=True)


def decode_integer(plain: Any) -> int:
    """Return the int that `encode_integer` encoded, up to 128 bits."""
    if type(plain) is int and INT64_MIN <= plain <= INT64_MAX:
        return plain
    expect(type(plain) is bytes and 8 < len(plain) <= 16, "an integer")
    number = int.from_bytes(plain, "big", signed=True)
    expect(encode_integer(number) == plain, "an integer in its shortest form")
    return number


def _refuse(error: Exception) -> NoReturn:
    raise MalformedOperationError(f"malformed: {error}") from None
