"""The promises of stores that select by time and read backwards."""
# ruff: noqa: D102 - the name of a test is a sentence

from dataclasses import replace

import pytest
from msgspec import structs

from calliope.limits import POSITION_MAX
from calliope.stores.adapting import as_store
from calliope.stores.protocol import EventStore
from calliope.stores.record import Selection, StoredRecord
from calliope.testing.everything import everything
from calliope.testing.requests import append_of

SELECTIONS = (
    Selection(),
    Selection(prefix="order-"),
    Selection(prefix="order-1"),
    Selection(prefix="unknown"),
    Selection(types=frozenset({"Rare"})),
    Selection(types=frozenset({"Rare", "Paid", "Unknown"})),
    Selection(tags=frozenset({"red"})),
    Selection(tags=frozenset({"red", "big"})),
    Selection(since=5),
    Selection(before=5),
    Selection(since=3, before=4),
    Selection(prefix="order-", types=frozenset({"Paid"}), tags=frozenset({"red"}), since=1, before=11),
    Selection(kind="replicated"),
)


async def backwards(
    store: EventStore, selection: Selection, *, before: int = POSITION_MAX, limit: int = 1_000
) -> list[StoredRecord]:
    """Return all matching records, the newest first, and check each page."""
    store = as_store(store)
    records: list[StoredRecord] = []
    while True:
        page = await store.read_backwards(selection, before=before, limit=limit)
        assert len(page.records) <= limit
        assert all(page.searched < record.position < before for record in page.records)
        records += page.records
        if page.searched == 0:
            return records
        assert page.searched + 1 < before, "the search does not advance"
        before = page.searched + 1


async def _written(store: EventStore) -> list[StoredRecord]:
    """Append requests of one or several events, whose timestamps are not in order."""
    log: list[StoredRecord] = []
    for n in range(12):
        stream_id, tags = ("order-1", "order-2", "user-1")[n % 3], ("red", "big")[: n % 4]
        request = append_of(stream_id, type=("Placed", "Paid")[n % 2], tags=tags, timestamp=n * 5 % 12)
        if n % 5 == 0:
            rare = append_of(stream_id, type="Rare", tags=tags).events
            request = structs.replace(request, events=[*request.events, *rare, *request.events])
        log += await store.append(request)
    return log


class SearchingStoreContract:
    """Tests the promises of `Store.read_backwards`; inherit from it together with `EventStoreContract`."""

    pytestmark = pytest.mark.anyio

    async def test_both_directions_find_the_same_records(self, store: EventStore) -> None:
        assert await backwards(store, Selection()) == []
        log = await _written(store)
        for selection in (*SELECTIONS, Selection(stream_id="order-1")):
            for limit in (2, 1_000):
                assert await everything(store, selection, limit=limit) == selection.among(log), selection
                assert await backwards(store, selection, limit=limit) == selection.among(log)[::-1], selection

    async def test_a_search_backwards_starts_before_any_position(self, store: EventStore) -> None:
        log = await _written(store)
        for index, record in enumerate(log):
            assert await backwards(store, Selection(), before=record.position) == log[:index][::-1]

    async def test_a_search_backwards_skips_removed_events(self, store: EventStore) -> None:
        if not (store := as_store(store)).can_remove:
            pytest.skip("this store does not remove events")
        await _written(store)
        assert await store.remove_events("order-1", through=4)
        assert await store.delete_stream("order-2")
        for selection in SELECTIONS:
            left = await everything(store, replace(selection, skip_removed=True))
            assert await backwards(store, selection, limit=3) == left[::-1], selection
