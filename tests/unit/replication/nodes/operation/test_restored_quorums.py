"""A replica whose journal was restored counts for no read at a majority until it has caught up."""

import json
from pathlib import Path

import pytest

from calliope import Journal
from calliope.copying import back_up, restore
from crdts import ORSet
from replication import Node, QuorumTimeoutError
from replication.transports.memory import MemoryNetwork
from tests.helpers.ended_logs import at_any_age as at_any_age

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

PATIENCE = 60
SAMPLE = Path(__file__).parents[4] / "data" / "stored" / "recovery-1.json"


async def test_no_peer_has_to_know_of_the_loss(tmp_path):
    async with MemoryNetwork() as network:

        def node(name, file=None):
            transport = network.transport(name, address=name)
            peers = [other for other in "abc" if other != name]
            return Node.open(tmp_path / (file or f"{name}.db"), replica_id=name, transport=transport, peers=peers)

        async with node("a") as a, node("b") as b:
            async with node("c"):
                await a.replicator.update("cart", ORSet, lambda cart: cart.add("tea"), replicas=3, timeout=PATIENCE)
            await back_up(tmp_path / "b.db", tmp_path / "backup")
            await a.replicator.update("cart", ORSet, lambda cart: cart.add("milk"), replicas=2, timeout=PATIENCE)
        await restore(tmp_path / "backup", tmp_path / "restored.db")

        async with node("b", "restored.db") as b, node("c") as c:
            assert (await b.replicator.get("cart", ORSet, 2, PATIENCE)).value == {"tea"}
            for reader in (b, c):
                with pytest.raises(QuorumTimeoutError, match="has lost its disk or was restored"):
                    await reader.replicator.get("cart", ORSet, "majority", 0.2)
            async with node("a"):
                assert (await b.replicator.get("cart", ORSet, "majority", PATIENCE)).value == {"tea", "milk"}
        async with node("b", "restored.db") as b, node("c") as c:
            assert (await c.replicator.get("cart", ORSet, "majority", PATIENCE)).value == {"tea", "milk"}


async def test_a_stored_recovery_goes_on(tmp_path):
    async with Journal.open(tmp_path / "b.db") as journal:
        for name, fact in json.loads(SAMPLE.read_text()).items():
            await journal.store.remember(name, bytes.fromhex(fact))
    async with Node.open(tmp_path / "b.db", replica_id="b") as b:
        with pytest.raises(QuorumTimeoutError, match="this replica has lost its disk or was restored"):
            await b.replicator.get("cart", ORSet, "majority", 0)
