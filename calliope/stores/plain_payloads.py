"""Decodes payloads to plain data, also if keys of their dictionaries are objects, as in `dict[Shelf, int]`.

An object is stored as a map, and a dict cannot be a key in Python. Without this module, such an event would stop every
reader that does not know its class: a projection that only passes it, or an upcaster.

Each reader of a payload without its class uses `decode_untyped`, or `decode_data`, which adds the times with offsets.
`decode_plain` is for metadata and the states of CRDTs, which must not have such keys.
"""

from typing import Any

import msgspec

from calliope.stores.record import decode_plain

_decode_whole = msgspec.msgpack.Decoder(msgspec.Raw).decode  # only checks that nothing is missing or left over
_decode_parts = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode

_ARRAY_32 = b"\xdd"

_SMALL_MAPS = range(0x80, 0x90)
_SIZE_BYTES_OF_MAPS = {0xDE: 2, 0xDF: 4}
_CONTAINERS = frozenset([*range(0x80, 0xA0), *range(0xDC, 0xE0)])  # the first bytes of maps and arrays


class KeyFields(dict[Any, Any]):
    """The fields of an object that is the key of a dictionary."""

    def __hash__(self) -> int:  # type: ignore[override] # nothing changes it while it is a key
        return hash(frozenset(self.items()))


def decode_untyped(payload: bytes) -> Any:
    """Decode a payload to plain data, with its times as they are stored. An object as a key becomes a hashable dict."""
    try:
        return decode_plain(payload)
    except msgspec.DecodeError, TypeError:
        if bytes(_decode_whole(payload))[0] not in _CONTAINERS:
            raise
    # Decode the parts one by one. If the error has another cause, one of them raises it again.
    in_map = parts_of_map(payload)
    parts = [decode_untyped(bytes(part)) for part in in_map or _decode_parts(payload)]
    return parts if not in_map else dict(zip(map(as_key, parts[::2]), parts[1::2], strict=True))


def parts_of_map(payload: bytes) -> list[msgspec.Raw]:
    """Return the encoded keys and values of a map, in turns; nothing if the payload is not a map."""
    if payload[0] in _SMALL_MAPS:
        size, start = payload[0] - _SMALL_MAPS.start, 1
    elif payload[0] in _SIZE_BYTES_OF_MAPS:
        start = 1 + _SIZE_BYTES_OF_MAPS[payload[0]]
        size = int.from_bytes(payload[1:start], "big")
    else:
        return []
    return _decode_parts(_ARRAY_32 + (2 * size).to_bytes(4, "big") + payload[start:])


def as_key(data: Any) -> Any:
    """Return plain data in a form that can be the key of a dict."""
    if isinstance(data, dict):
        return KeyFields({name: as_key(value) for name, value in data.items()})
    return tuple(map(as_key, data)) if isinstance(data, list) else data
