"""Checks the summaries of blocks and the index of types against the rows. Both may lack the newest rows."""

from collections.abc import Iterator
from typing import cast

import apsw

from calliope.stores.rows.type_index import start_of
from calliope.stores.sqlite.checks.damage import Damage, span
from calliope.stores.sqlite.search.blocks import bounds_of, columns_of, has_block_table
from calliope.stores.sqlite.search.by_type import PARTS_MAX, end_of_index, keyed, numbers_in, step_from
from calliope.stores.sqlite.search.summary import decode_summary


def damaged_summaries(connection: apsw.Connection) -> Iterator[Damage]:
    """Yield the summaries that do not match their checksums, or that would hide an event from a search."""
    if not has_block_table(connection):
        return
    stored = connection.execute("SELECT block, summary FROM event_block WHERE block >= 0")
    for block, data in cast(Iterator[tuple[int, bytes]], stored):
        place = f"summary of {span('position', *bounds_of(block))}"
        summary, columns = decode_summary(block, data), columns_of(connection, block)
        if summary is None:
            yield Damage(place, "does not match its checksum")
        elif columns is not None and not summary.includes(*columns):
            yield Damage(place, "it does not include all of their events")


def damaged_type_index(connection: apsw.Connection) -> Iterator[Damage]:
    """Yield the parts in which the index would hide an event from a search. A search ignores an unreadable entry."""
    first, end = 0, end_of_index(connection)
    while first < end:
        step = step_from(connection, first, end)
        for key, needed in keyed(step).items():
            data = connection.execute("SELECT summary FROM event_block WHERE block = ?", (key,)).get
            listed = [] if data is None else numbers_in(key, data)
            if listed is not None and (needed is None or not set(needed) <= set(listed)):
                positions = span("position", start_of(key % PARTS_MAX), start_of(key % PARTS_MAX + 1) - 1)
                yield Damage(f"index of types for {positions}", "it does not include all of their events")
        first = step.end
