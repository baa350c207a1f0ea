"""A journal in which release 0.2.4 has stored a preview loses no write, and its cluster becomes equal.

`write_previews.py` wrote the samples with that release.
"""

from pathlib import Path

import pytest

from crdts import GCounter
from replication import Node
from replication.engine.old_previews import PREVIEWED
from replication.transports.memory import MemoryNetwork
from tests.data.stored.write_previews import CATALOGUE, Arrived, node_on
from tests.helpers.samples import STORED
from tests.integration.journals.sample_journals import nats_urls, postgres_urls, sqlite_urls
from tests.integration.nodes.replicas_on_servers import replica_store_of, same

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SAMPLE = STORED / "previews"
PREVIEWED_AND_CHANGED = {"basket": {"milk", "jam"}, "visits": 4}


@pytest.fixture
def files(tmp_path: Path) -> Path:
    with sqlite_urls(SAMPLE, tmp_path / "files"):
        return tmp_path / "files"


async def values(node: Node) -> dict[str, object]:
    return {key: (await node.replicator.find(key)).value for key in await node.replicator.keys().run_collect()}


async def check_equal(nodes: list[Node], expected: dict[str, object], guest: str) -> None:
    await same(nodes)
    for node in nodes:
        assert await values(node) == expected
        guests = node.journal.replicated_event_stream("guests", Arrived, replica_id=node.replica_id, follows="observed")
        assert await guests.query().run_collect() == [Arrived(guest)]
        assert node.refusals == 0


@pytest.mark.parametrize("urls", [sqlite_urls, postgres_urls, nats_urls], ids=["sqlite", "postgres", "nats"])
async def test_an_unfinished_preview_is_completed_by_its_source(urls, files, tmp_path):
    with urls(SAMPLE, tmp_path) as (_, url):
        async with MemoryNetwork() as network:
            async with node_on(network, url, "zoe") as zoe:
                assert await values(zoe) == PREVIEWED_AND_CHANGED
                assert PREVIEWED not in await replica_store_of(zoe).remembered()
            async with node_on(network, url, "zoe") as zoe, node_on(network, "memory://", "ben", "zoe") as ben:
                await check_equal([zoe, ben], PREVIEWED_AND_CHANGED, "zoe")
                async with node_on(network, files / "anna.db", "anna", "ben") as anna:
                    await check_equal([anna, ben, zoe], {**PREVIEWED_AND_CHANGED, "catalogue": CATALOGUE}, "zoe")


async def test_previewed_states_spread_if_their_source_has_lost_them(files):
    async with MemoryNetwork() as network, node_on(network, files / "anna-backup.db", "anna") as anna:
        await anna.replicator.update("visits", GCounter, lambda visits: visits.increment(10))
        async with node_on(network, files / "node.db", "zoe", "anna") as zoe:
            await check_equal([anna, zoe], {**PREVIEWED_AND_CHANGED, "visits": 14}, "zoe")


async def test_a_finished_preview_needs_no_further_log(files):
    async with MemoryNetwork() as network, node_on(network, files / "yann.db", "yann") as yann:
        store = replica_store_of(yann)
        assert sum(log_id.startswith("yann~") for log_id in store.vector) == 1
        async with node_on(network, files / "anna-backup.db", "anna", "yann") as anna:
            await check_equal([anna, yann], {**PREVIEWED_AND_CHANGED, "catalogue": CATALOGUE}, "yann")
