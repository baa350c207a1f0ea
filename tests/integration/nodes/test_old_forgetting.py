"""Journals in which release 0.2.4 has forgotten keys and retired logs open whole, and go on together.

`write_forgotten_writers.py` wrote the samples with that release.
"""

import anyio
import pytest

from crdts import GCounter, Text
from replication.transports.memory import MemoryNetwork
from tests.data.stored.write_forgotten_writers import node_on
from tests.helpers.samples import STORED
from tests.integration.journals.sample_journals import nats_urls, postgres_urls, sqlite_urls
from tests.integration.nodes.forgetting import values_of
from tests.integration.nodes.replicas_on_servers import PATIENCE_SECONDS, replica_store_of, same

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SAMPLE = STORED / "forgotten-writers"
URLS = {"sqlite": sqlite_urls, "postgres": postgres_urls, "nats": nats_urls}
WRITTEN = {"admins": {"anna"}, "note": "[ta]", "visits": 3}


@pytest.mark.parametrize("store", URLS)
async def test_the_journals_open_whole_and_go_on_together(store, tmp_path):
    with sqlite_urls(SAMPLE, tmp_path / "files"), URLS[store](SAMPLE, tmp_path) as (_, url):
        async with MemoryNetwork() as network, node_on(network, url, "ben") as ben:
            assert await values_of(ben) == WRITTEN
            await ben.replicator.update("note", Text, lambda note: note.insert(2, "e"))
            async with (
                node_on(network, tmp_path / "files" / store / "anna.db", "anna", "ben") as anna,
                node_on(network, "memory://", "dora", "ben") as dora,
            ):
                await anna.replicator.update("visits", GCounter, GCounter.increment)
                await same([anna, ben, dora])
                for node in (anna, ben, dora):
                    assert await values_of(node) == {**WRITTEN, "note": "[tea]", "visits": 4}
                    assert node.replicator.quarantined == 0


@pytest.mark.parametrize("is_by_snapshot", [False, True])
async def test_a_forgotten_writer_returns_with_its_later_write_and_nothing_else(is_by_snapshot, tmp_path):
    with sqlite_urls(SAMPLE, tmp_path):
        async with MemoryNetwork() as network, node_on(network, tmp_path / "sqlite/anna.db", "anna") as anna:
            if is_by_snapshot:
                await anna.replicator.checkpoint()
                await replica_store_of(anna).forget_operations(through=replica_store_of(anna).checkpoint)
        async with (
            MemoryNetwork() as network,
            node_on(network, tmp_path / "sqlite/anna.db", "anna") as anna,
            node_on(network, tmp_path / "sqlite/carl.db", "carl-2", "anna") as carl,
        ):
            await same([anna, carl])
            for node in (anna, carl):
                with anyio.fail_after(PATIENCE_SECONDS):
                    await node.replicator.wait_until("cart", lambda cart: cart.value == {"late"})
