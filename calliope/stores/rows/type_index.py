"""The index of types: for each type and each *part* of 1,024 positions, the rows that have an event of the type.

An ordinary index would cost every commit a page for each of its types, could not list a row of several types, and would
lock an SQLite file for as long as it is built. This one follows the events: a part gets its entries after it is
complete, in short steps. The index records its *end*, the first part that it does not cover, and a search reads the
rows from there on. So its results never depend on the index, and releases that do not know it can still write.

A position here is the key of a row: the position of its last event. An entry may list rows that were removed.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

PART_POSITIONS = 1_024
"""The number of positions in a part. This is part of the stored format."""

ENTRY_ROWS_MAX = 64
"""If a type has more rows in a part, its entry lists none, and a search reads the whole part."""

STEP_ROWS = 8_192
"""How many rows one step reads at most. This must be more than a part can have."""

ENTRIES_MAX = 256
"""How many entries a search reads at a time at most."""

ANY_TYPE = 0
"""Has the rows whose types are damaged. Every search reads them, and so reports the damage. No type has this number."""

Offsets = list[int] | None
"""The positions of rows, counted from the start of their part; None if any row of the part may have the type."""

_decode_types = msgspec.msgpack.Decoder(list[int]).decode


class IndexStep(NamedTuple):
    """The entries that extend the index, by type and part, and its new end."""

    entries: dict[tuple[int, int], Offsets]
    end: int


def part_of(position: int) -> int:
    """Return the number of the part with a position."""
    return position // PART_POSITIONS


def start_of(part: int) -> int:
    """Return the first position of a part."""
    return part * PART_POSITIONS


def next_step(rows: Sequence[tuple[int, int | bytes]], end: int) -> IndexStep:
    """Return the step for the positions and types of the next rows: all before the part `end`, or `STEP_ROWS`."""
    if len(rows) >= STEP_ROWS:
        last_position, _ = rows[-1]
        end = part_of(last_position)
    by_types = defaultdict[int | bytes, list[int]](list)
    for position, types in rows:
        by_types[types].append(position)
    found = defaultdict[tuple[int, int], list[int]](list)
    for types, positions in by_types.items():
        numbers, first = _numbers(types), 0
        while first < len(positions):
            part = part_of(positions[first])
            stop, start = bisect_left(positions, start_of(part + 1), first), start_of(part)
            offsets = [position - start for position in positions[first : min(stop, first + ENTRY_ROWS_MAX + 1)]]
            for number in numbers:
                found[number, part] += offsets
            first = stop
    entries = {
        (number, part): sorted(offsets) if len(offsets) <= ENTRY_ROWS_MAX else None
        for (number, part), offsets in found.items()
        if part < end
    }
    return IndexStep(entries, end)


def listed_rows(
    entries: Sequence[tuple[int, Offsets]], count: int, start: int, step: int, end: int
) -> tuple[list[int], int]:
    """Return the rows that may have the types of a search, and the first position that this list does not cover.

    Args:
        entries: the first `count` entries of the types from the part of `start` on, or all if there are fewer: each
            with its part, in the order of the search.
        count: how many entries were asked for.
        start: the search begins with this position, which is before the end of the index.
        step: 1 searches upwards, -1 downwards.
        end: the end of the index.
    """
    unlisted = [part for part, offsets in entries if offsets is None]
    if len(entries) >= count:
        last_part, _ = entries[-1]
        unlisted.append(last_part)  # other types may have entries for this part too
    if step > 0:
        stop = max(start, start_of(min([*unlisted, end])))
    else:
        stop = min(start, start_of(max([*unlisted, -1]) + 1) - 1)
    positions = {start_of(part) + offset for part, offsets in entries for offset in offsets or ()}
    return sorted([position for position in positions if start * step <= position * step < stop * step]), stop


def _numbers(types: int | bytes) -> set[int]:
    try:
        return {types} if isinstance(types, int) else set(_decode_types(types))
    except msgspec.DecodeError, TypeError:
        return {ANY_TYPE}
