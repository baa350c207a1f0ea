"""Stored journals of servers, before and after their first removal. `write_server_removals.py` wrote the latter."""

from contextlib import aclosing

import pytest

from calliope.errors import EventsRemovedError
from calliope.stores.nats import NatsStore
from calliope.stores.postgres import PostgresStore
from calliope.stores.record import Selection
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from tests.helpers.samples import STORED
from tests.helpers.searches import LEFT, check_searches
from tests.integration.journals.sample_journals import nats_urls, postgres_urls

pytestmark = [pytest.mark.anyio, pytest.mark.soak, pytest.mark.event_loops("asyncio")]


@pytest.mark.parametrize(("store_type", "urls"), [(PostgresStore, postgres_urls), (NatsStore, nats_urls)])
async def test_a_stored_journal_knows_what_was_removed(store_type, urls, tmp_path):
    with urls(STORED / "removals", tmp_path) as (url, _):
        async with aclosing(await store_type.open(url)) as store:
            left = await everything(store, LEFT)
            places = [(record.stream_id, record.sequence_number) for record in left]
            assert places == [("whole", 1), ("shortened", 3), ("late", 8)]
            rare = Selection(prefix="w", types=frozenset({"Rare"}), tags=frozenset({"red"}), before=6)
            await check_searches(store, left, [LEFT, rare])
            with pytest.raises(EventsRemovedError, match="1 to 2 of stream 'shortened'"):
                await everything(store, Selection(prefix="short"))
            await store.append(append_of("deleted", expected_version=0))
            assert await store.delete_stream("shortened")


async def test_events_can_be_removed_from_a_postgres_journal_of_the_first_release(tmp_path):
    with postgres_urls(STORED / "1e82fc6", tmp_path) as (url, _):
        async with aclosing(await PostgresStore.open(url, read_only=True)) as reading:
            before = await everything(reading)
            async with aclosing(await PostgresStore.open(url)) as store:
                assert await store.remove_events("account-1", through=1) == 1
            assert await everything(reading, LEFT) == before[1:]
