"""Lists the types of a journal's events, with the base classes that are stored with them.

A store lists only the names. The bases are in the events, and those of one type can differ: 0.3.0 stores none, and a
newer program can give a class another base. Reading all events would slow each start, so the newest stand for a type.
"""

from collections.abc import Iterable

from calliope.errors import CorruptRecordError
from calliope.limits import RESERVED_TYPES
from calliope.stores.protocol import EventStore
from calliope.stores.read_only import ReadOnlyStore
from calliope.stores.record import Selection, StoredRecord
from calliope.streams.backwards import page_backwards
from calliope.streams.conditional.untagged import PAGE_RECORDS

Lineage = tuple[str, tuple[str, ...]]
"""The stored name of a type, and those of its base classes, the nearest first."""

NEWEST_RECORDS = 128
"""The size of a page of the newest events. Each further page has only the types that the earlier ones lacked."""

EVERYTHING = Selection(skip_removed=True)


def lineages_of(records: Iterable[StoredRecord]) -> set[Lineage]:
    """Return the types of records, with their bases."""
    return {(record.type.name, record.bases) for record in records}


async def lineages_in(store: EventStore, after: int, through: int) -> set[Lineage]:
    """Return at least the types of the events between two positions, each with the bases of its newest events."""
    while isinstance(store, ReadOnlyStore):
        store = store.wrapped
    if not hasattr(store, "type_names"):
        return await _all_lineages(store, after)
    records, until = await _newest(store, frozenset(), after, through)
    found = lineages_of(records)
    if until == after and len(records) == through - after:
        return found
    names = await store.type_names()
    wanted = frozenset(name for name in names if not name.startswith(RESERVED_TYPES))
    while until > after and (wanted := wanted - {record.type.name for record in records}):
        records, until = await _newest(store, wanted, after, until)
        found |= lineages_of(records)
    return found | {(name, ()) for name in names}


async def _newest(store: EventStore, types: frozenset[str], after: int, until: int) -> tuple[list[StoredRecord], int]:
    """Return the newest records of some types up to a position, and the position to continue with."""
    if until <= after:
        return [], until
    selection = Selection(types=types, skip_removed=True)
    try:
        page = await page_backwards(store, selection, until=until, limit=min(until - after, NEWEST_RECORDS))
    except CorruptRecordError as error:  # a query that needs the record raises this itself
        return [], min(error.position or until, until) - 1
    return list(page.records), page.searched


async def _all_lineages(store: EventStore, after: int) -> set[Lineage]:
    found = set[Lineage]()
    while True:
        page = await store.read_all(EVERYTHING, after=after, limit=PAGE_RECORDS)
        found |= lineages_of(page.records)
        if page.complete:
            return found
        after = page.through
