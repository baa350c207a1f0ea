"""On each store, a node with thousands of ended logs restarts, and gets only what has changed."""

import pytest

from crdts import GCounter
from replication import Node
from replication.engine.reconciling import LOGS_MIN
from replication.transports.memory import MemoryNetwork
from tests.helpers.ended_logs import age, ended
from tests.helpers.samples import STORED
from tests.integration.journals.sample_journals import nats_urls, postgres_urls, sqlite_urls

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LONG = 60.0
"""Seconds that only end what hangs."""


@pytest.mark.parametrize("urls", [sqlite_urls, postgres_urls, nats_urls])
async def test_a_node_remembers_its_confirmations_and_reconnects_with_few_bytes(urls, tmp_path):
    def opened(url, name, *peers):
        return Node.open(url, replica_id=name, transport=network.transport(name, address=name), peers=peers)

    with urls(STORED / "nodes", tmp_path) as (_, url):
        await age(ended(LOGS_MIN), url, tmp_path / "oslo.db")
        async with MemoryNetwork() as network:
            for visit in (1, 2):
                async with opened(url, "berlin", "oslo") as berlin:
                    assert visit == 1 or not await berlin.unsynced()
                    async with opened(tmp_path / "oslo.db", "oslo") as oslo:
                        await berlin.replicator.update("days", GCounter, GCounter.increment, replicas=2, timeout=LONG)
                        await berlin.sync(LONG)
                        assert (await oslo.replicator.get("days", GCounter)).value == visit
                        byte_count = berlin.sent_bytes + berlin.received_bytes
    assert byte_count < 4 * LOGS_MIN  # less than the checksums alone
