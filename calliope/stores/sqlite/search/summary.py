"""`Summary`: the times, types and stream ids in a block of rows, so that a search can skip the block.

A summary may include more than its block contains, but never less. So it stays valid when events are removed.

It is stored as a msgpack array of its fields, followed by the CRC-32 of that array (4 bytes, little-endian). The CRC
starts with the lowest 32 bits of the block's number, in two's complement.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable
from zlib import crc32

import msgspec

from calliope.stores.record import Selection
from calliope.stores.rows.block_summary import id_ranges

ID_RANGES_MAX = 40
"""The maximum number of ranges of stream ids in a summary."""

ID_CHARACTERS = 64
"""How much of a stream id a summary keeps. This is part of the stored format."""

_CHECKSUM_BYTES = 4


class Summary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a block may contain.

    Attributes:
        earliest: the lowest timestamp.
        latest: the highest timestamp.
        types: the numbers of the event types.
        id_bounds: the first and the last id of each range of stream ids, in order; empty: the ids are unknown.
    """

    earliest: int
    latest: int
    types: list[int]
    id_bounds: list[str]

    def may_match(self, selection: Selection, types: frozenset[int]) -> bool:
        """Return whether the block may have a selected record. `types` has the numbers of the selected types."""
        return (
            (selection.since is None or self.latest >= selection.since)
            and (selection.before is None or self.earliest < selection.before)
            and not (selection.types and types.isdisjoint(self.types))
            and self._may_have_prefix(selection.stream_id or selection.prefix)
        )

    def includes(self, stream_ids: Iterable[str], types: Iterable[int | bytes], timestamps: Collection[int]) -> bool:
        """Return whether every search for one of these values would read the block."""
        return (
            self.earliest <= min(timestamps) <= max(timestamps) <= self.latest
            and _type_numbers(types) <= set(self.types)
            and all(map(self._may_have_prefix, set(stream_ids)))
        )

    def _may_have_prefix(self, prefix: str) -> bool:
        if not self.id_bounds:
            return True
        prefix = prefix[:ID_CHARACTERS]
        index = bisect_left(self.id_bounds, prefix)
        is_within_a_range = index % 2 == 1
        return is_within_a_range or (index < len(self.id_bounds) and self.id_bounds[index].startswith(prefix))


_decode_summary = msgspec.msgpack.Decoder(Summary).decode
_decode_types = msgspec.msgpack.Decoder(list[int]).decode


def summary_of(stream_ids: Iterable[str], types: Iterable[int | bytes], timestamps: Collection[int]) -> Summary:
    """Return the summary of at least one row, from three of its columns. Without stream ids, it allows any id.

    Raises:
        msgspec.DecodeError, TypeError: a type is damaged.
    """
    bounds = [bound for ends in id_ranges(stream_ids, ID_RANGES_MAX, ID_CHARACTERS) for bound in ends]
    return Summary(min(timestamps), max(timestamps), sorted(_type_numbers(types)), bounds)


def encode_summary(block: int, summary: Summary) -> bytes:
    """Return the summary of a block as it is stored."""
    body = msgspec.msgpack.encode(summary)
    return body + _checksum(block, body)


def decode_summary(block: int, data: bytes) -> Summary | None:
    """Return a stored summary, or None if it is damaged or belongs to another block."""
    body = checked_body(block, data)
    return _decode_summary(body) if body else None


def checked_body(block: int, data: bytes) -> bytes:
    """Return a stored summary without its checksum; empty if it is damaged or belongs to another block."""
    body = data[:-_CHECKSUM_BYTES]
    return body if data.endswith(_checksum(block, body)) else b""


def _checksum(block: int, body: bytes) -> bytes:
    # The index of types has negative numbers. `crc32` would cut them in the same way, but with a warning.
    return crc32(body, block & 0xFFFF_FFFF).to_bytes(_CHECKSUM_BYTES, "little")


def _type_numbers(types: Iterable[int | bytes]) -> set[int]:
    return {number for each in set(types) for number in ([each] if isinstance(each, int) else _decode_types(each))}
