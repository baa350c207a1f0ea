"""`BlockSummary`: what a range of positions may contain, so that a search can skip it without reading it.

Summaries are made after the events were stored, so `persist` does not wait for them. They are only hints: a search
reads every range whose summary is missing or damaged. A summary stays true when events are removed.

A stored summary is a msgpack array of its fields, after the CRC-32 of that array (four bytes, little-endian).
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable
from heapq import heappop, heappush
from operator import itemgetter
from sys import maxsize
from zlib import crc32

import msgspec

from calliope.stores.record import Selection

ID_RANGES_MAX = 32
"""The maximum number of ranges that describe the stream ids of a block."""

ID_CHARACTERS_MAX = 48
"""How many characters of a stream id a summary looks at."""

NAMES_MAX = 16_384
"""The maximum number of different types, or tags, that a summary records. A block with more may contain any."""


class BlockSummary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Describes all events with positions above `after`, up to `last`.

    Attributes:
        after: the position before the block.
        last: its last position.
        earliest: the lowest timestamp.
        latest: the highest timestamp.
        stream_ids: the result of `id_ranges`.
        types: the `digests` of the type names; None if they are unknown.
        tags: the same for tags.
    """

    after: int
    last: int
    earliest: int
    latest: int
    stream_ids: list[tuple[str, str]]
    types: bytes | None
    tags: bytes | None

    def may_contain(self, selection: Selection) -> bool:
        """Return False only if no record of the block matches."""
        prefix = (selection.stream_id or selection.prefix)[:ID_CHARACTERS_MAX]
        return (
            (selection.since is None or selection.since <= self.latest)
            and (selection.before is None or self.earliest < selection.before)
            and (not selection.types or any(_may_have(self.types, name) for name in selection.types))
            and all(_may_have(self.tags, tag) for tag in selection.tags)
            and any(low[: len(prefix)] <= prefix <= high for low, high in self.stream_ids)
        )

    def encoded(self) -> bytes:
        """Return the summary as it is stored."""
        body = msgspec.msgpack.encode(self)
        return _digest(body) + body


_decode = msgspec.msgpack.Decoder(BlockSummary).decode


def whole_summaries(stored: Iterable[bytes]) -> list[BlockSummary]:
    """Return the decoded summaries, without the damaged ones."""
    return [_decode(data[4:]) for data in stored if data[4:] and data[:4] == _digest(data[4:])]


def digests(names: Collection[str]) -> bytes | None:
    """Return four bytes for each name, or None if there are too many names."""
    return b"".join([_digest(name.encode()) for name in sorted(names)]) if len(names) <= NAMES_MAX else None


def id_ranges(
    stream_ids: Iterable[str], count_max: int = ID_RANGES_MAX, characters: int = ID_CHARACTERS_MAX
) -> list[tuple[str, str]]:
    """Return the lowest and the highest id of at most `count_max` ranges that include all ids, cut to `characters`.

    The range whose ids have the shortest common beginning is divided first. So one "parked-7" gets a range of its own
    among thousands of "order-…" and "user-…".
    """
    # Unlike a set, a dict keeps runs of ascending ids, which sort faster.
    ids = sorted({stream_id[:characters]: None for stream_id in dict.fromkeys(stream_ids)})
    if len(ids) <= count_max:
        return list(zip(ids, ids, strict=True))
    ranges = [(_common_length(ids[0], ids[-1]), 0, len(ids) - 1)]
    while len(ranges) < count_max:
        common, first, last = heappop(ranges)
        middle = bisect_right(ids, ids[first][: common + 1], first, last, key=itemgetter(slice(common + 1)))
        for low, high in ((first, middle - 1), (middle, last)):
            heappush(ranges, (_common_length(ids[low], ids[high]), low, high))
    return sorted([(ids[first], ids[last]) for _, first, last in ranges])


def _common_length(low: str, high: str) -> int:
    """Return the length of the common beginning. Equal ids get the highest value, because they cannot be divided."""
    return next((n for n in range(len(high)) if low[n : n + 1] != high[n]), maxsize)


def _may_have(digested: bytes | None, name: str) -> bool:
    return digested is None or _digest(name.encode()) in digested


def _digest(data: bytes) -> bytes:
    return crc32(data).to_bytes(4, "little")
