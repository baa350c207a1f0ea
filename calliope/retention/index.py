"""The index of an archive: it finds events by the positions that they had in their journal.

Events reach an archive stream by stream, so its own order is not the original one. Each range of original positions
has a stream `calliope:archive:index:<last position of the range>`, whose events list where the records are.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial

import msgspec

from calliope.event import event
from calliope.retention.stream_ends import pages_left, records_left
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.protocol import AppendRequest, EventStore
from calliope.stores.record import NewEvent, StoredType, encode_plain

RANGE_STEPS = 1_024
"""The length of a range, counted in the steps by which the journal's positions grow."""

Entry = tuple[int, str, int]
"""An original position, the stream in the archive, and the sequence number."""

_PREFIX = "calliope:archive:index:"
_TYPE = StoredType("calliope.archive.indexed", 1)
_NATS_STEP = 4_096
_ENTRIES_MAX = 1_024  # so many of the longest stream ids fit into one event


@event(_TYPE.name)
@dataclass(frozen=True)
class Indexed:
    """Records were added to an archive."""

    entries: list[Entry]


async def add_entries(
    store: EventStore, entries: Iterable[Entry], position_step: int, timestamp: int, *, may_exist: bool
) -> None:
    """Add entries durably. With `may_exist`, add only the missing ones."""
    ranges, steps = dict[str, list[Entry]](), dict[str, int]()
    for entry in entries:
        wide = _range_of(entry[0], _NATS_STEP)
        if wide not in steps:
            steps[wide] = _NATS_STEP if position_step == 1 and await _is_wide(store, wide) else position_step
        ranges.setdefault(_range_of(entry[0], steps[wide]), []).append(entry)

    async def add(stream_id: str) -> None:
        new = sorted(set(ranges[stream_id]) - await _entries_in(store, stream_id)) if may_exist else ranges[stream_id]
        for start in range(0, len(new), _ENTRIES_MAX):
            indexed = NewEvent(_TYPE, encode_plain(Indexed(new[start : start + _ENTRIES_MAX])))
            await store.append(AppendRequest(stream_id, "plain", [indexed], timestamp))

    await submitted_in_order([partial(add, stream_id) for stream_id in ranges])


async def entries_after(store: EventStore, after: int, until: int) -> tuple[list[Entry], int]:
    """Return the first entries between two positions, in order, and the position up to which these are all."""
    found = await store.streams(prefix=_PREFIX, after=_id_of(after), limit=1)
    if not found:
        return [], until
    entries = sorted(entry for entry in await _entries_in(store, found[0].stream_id) if after < entry[0] <= until)
    return entries, min(until, int(found[0].stream_id.removeprefix(_PREFIX)))


async def _is_wide(store: EventStore, stream_id: str) -> bool:
    """Return whether a range was begun while the journal was on NATS. It stays in use, as ranges must not overlap."""
    lowest_if_narrow = int(stream_id.removeprefix(_PREFIX)) + 1 - RANGE_STEPS
    first = await records_left(store, stream_id, 0, 1)
    return bool(first) and min(msgspec.msgpack.decode(first[0].payload, type=Indexed).entries)[0] < lowest_if_narrow


def _range_of(position: int, step: int) -> str:
    length = RANGE_STEPS * step
    return _id_of((position // length + 1) * length - 1)


async def _entries_in(store: EventStore, stream_id: str) -> set[Entry]:
    return {
        entry
        async for page in pages_left(store, stream_id)
        for record in page
        for entry in msgspec.msgpack.decode(record.payload, type=Indexed).entries
    }


def _id_of(last_position: int) -> str:
    return f"{_PREFIX}{last_position:020}"
