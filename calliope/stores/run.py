"""`Run`: consecutive records, in the form in which the store read them.

Readers of events need decoded payloads, not records. So a store returns what it has read and checked, and the run
converts it on demand: to records, or to payloads grouped by type. One call then decodes a thousand payloads of one
type, instead of a thousand calls.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, Protocol

import msgspec

from calliope.stores.record import StoredRecord, StoredType


class TypedPayloads(NamedTuple):
    """The payloads of a run, grouped by type.

    Attributes:
        types: the type of each event, in order.
        arrays: for each type, one msgpack array with the payloads of its events, in order.
    """

    types: Sequence[StoredType]
    arrays: dict[StoredType, bytes]

    def decoded[T](self, decode_array: Callable[[StoredType, bytes], list[T]]) -> list[T]:
        """Return all events in order.

        Args:
            decode_array: decodes an array of events of one type.

        Raises:
            ValueError: a payload was not exactly one msgpack value.
        """
        decoded = {stored_type: decode_array(stored_type, array) for stored_type, array in self.arrays.items()}
        if len(decoded) == 1:
            (events,) = decoded.values()
        else:
            following = {stored_type: iter(events).__next__ for stored_type, events in decoded.items()}
            events = [following[stored_type]() for stored_type in self.types]
        if len(events) != len(self.types):
            raise ValueError(f"{len(self.types)} payloads contain {len(events)} events; each must contain exactly one")
        return events


class Run(Protocol):
    """Consecutive records. Each store may have its own implementation. An empty run is false.

    Attributes:
        last_position: the position of the last record.
        last_sequence_number: the sequence number of the last record.
    """

    @property
    def last_position(self) -> int: ...  # noqa: D102 - see above
    @property
    def last_sequence_number(self) -> int: ...  # noqa: D102
    def __len__(self) -> int: ...

    @property
    def records(self) -> list[StoredRecord]:
        """The records, one for each event."""
        ...

    def typed_payloads(self) -> TypedPayloads:
        """Return the payloads, grouped by type."""
        ...


class RecordRun:
    """A run made from a list of records.

    Attributes:
        records: the records.
    """

    __slots__ = ("records",)

    def __init__(self, records: Sequence[StoredRecord] = ()) -> None:
        self.records = list(records)

    @property
    def last_position(self) -> int:
        """The position of the last record."""
        return self.records[-1].position

    @property
    def last_sequence_number(self) -> int:
        """The sequence number of the last record."""
        return self.records[-1].sequence_number

    def __len__(self) -> int:
        return len(self.records)

    def typed_payloads(self) -> TypedPayloads:
        """Return the payloads, grouped by type."""
        types = [record.type for record in self.records]
        if types and types.count(types[0]) == len(types):
            payloads = [record.payload for record in self.records]
            return TypedPayloads(types, {types[0]: array_of(len(types), payloads)})
        return put_together((record.type, 1, record.payload) for record in self.records)


def put_together(parts: Iterable[tuple[StoredType, int, bytes]]) -> TypedPayloads:
    """Group payloads by type.

    Args:
        parts: in order: a type, the number of events, and their payloads joined together.
    """
    types: list[StoredType] = []
    payloads: dict[StoredType, list[bytes]] = {}
    latest: StoredType | None = None
    of_latest: list[bytes] = []
    for stored_type, count, payload in parts:
        if count == 1:
            types.append(stored_type)
        else:
            types += [stored_type] * count
        if stored_type is not latest:  # mostly it is: rows share the objects of their types
            latest, of_latest = stored_type, payloads.setdefault(stored_type, [])
        of_latest.append(payload)
    counts = Counter(types) if len(payloads) > 1 else dict.fromkeys(payloads, len(types))
    return TypedPayloads(types, {each: array_of(counts[each], parts) for each, parts in payloads.items()})


def array_of(count: int, payloads: Iterable[bytes]) -> bytes:
    """Return a msgpack array of `count` values; `payloads` joined together contain the encoded values."""
    return b"".join((b"\xdd", count.to_bytes(4, "big"), *payloads))  # 0xdd starts an array with a 32-bit length


def split(count: int, payload: bytes) -> list[bytes]:
    """Return the `count` values that a payload contains one after another, each still encoded.

    Raises:
        msgspec.DecodeError: the payload does not contain that many values.
    """
    return [payload] if count == 1 else list(map(bytes, _decode_values(array_of(count, (payload,)))))


def are_single_values(payloads: Sequence[bytes]) -> bool:
    """Return whether each payload is exactly one msgpack value. Only then can joined payloads be separated again."""
    try:
        values = _decode_values(array_of(len(payloads), payloads))
    except msgspec.DecodeError, RecursionError:
        return False
    return list(map(len, values)) == list(map(len, payloads))  # two payloads can also have the right total by accident


_decode_values: Callable[[bytes], list[Any]] = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode
