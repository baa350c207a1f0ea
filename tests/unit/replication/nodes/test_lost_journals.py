"""A node whose journal is lost: while it runs, or before scripts write to an empty one under the same replica id."""

import os
from pathlib import Path

import pytest

from calliope import Journal, StorageError, UntypedEvent
from crdts import GCounter
from replication import Node, QuorumTimeoutError
from replication.transports.memory import MemoryNetwork
from tests.helpers.ended_logs import at_any_age as at_any_age
from tests.unit.replication.http_api.http_nodes import api_of, node_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def till_of(network: MemoryNetwork, path: Path) -> Node:
    return Node.open(path, replica_id="till", transport=network.transport("till", address="till"), peers=["office"])


@pytest.mark.slow
@pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open")
async def test_a_node_with_a_deleted_journal_acknowledges_nothing_and_is_not_ready(tmp_path):
    path = tmp_path / "till.db"
    async with MemoryNetwork() as network, node_of(network, "office") as office, till_of(network, path) as till:
        await office.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=60)
        path.unlink()
        with pytest.raises(QuorumTimeoutError):
            await office.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=0.2)
        with pytest.raises(StorageError, match=r"till\.db was deleted"):
            await till.replicator.update("n", GCounter, GCounter.increment)
        assert "till.db was deleted" in await till.why_not_ready()
        async with api_of(till) as api:
            assert (await api.get("/ready", 503))["status"] == "not ready"
            await api.get("/health", 200)  # a liveness probe must not end the process that may have the only copy


@pytest.mark.slow
@pytest.mark.parametrize("where", ["memory://", "office.db"])
async def test_sales_of_two_empty_journals_have_different_ids_and_are_reported(tmp_path, caplog, where):
    journal = where if "://" in where else tmp_path / where
    async with (
        MemoryNetwork() as network,
        Node.open(journal, replica_id="office", transport=network.transport("office", address="office")) as office,
    ):
        ids = []
        for product in ("tea", "rum"):
            assert "different events" not in caplog.text
            async with Journal.open(tmp_path / product) as plain:
                sales = plain.replicated_event_stream("sales", UntypedEvent, replica_id="till", follows="observed")
                reply = await sales.persist(UntypedEvent("Sold", product))
                assert reply.version.to_dict() == {"till": 1}
                ids.append(reply.records[0].id)
            async with till_of(network, tmp_path / product) as till:
                await till.wait_until_held(2, timeout=60)
        sales = office.journal.replicated_event_stream("sales", UntypedEvent, replica_id="office", follows="observed")
        assert [record.id for record in await sales.records().run_collect()] == ids
    assert ids[0] != ids[1]
    assert "stream 'sales' has different events with the number 1 of writer 'till'" in caplog.text
