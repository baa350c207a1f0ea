"""Nodes that forget deleted keys quickly, and what they still store."""

from pathlib import Path

import anyio

from replication import Node
from replication.core.settings import Settings
from replication.keys.states.old_forgetting import NOTICES
from replication.transports.memory import MemoryNetwork
from tests.integration.nodes.replicas_on_servers import PATIENCE_SECONDS, replica_store_of

QUICK = Settings(gossip_interval_seconds=0.05, garbage_bytes=0)


def node_on(network: MemoryNetwork, url: Path | str, replica_id: str, *peers: str) -> Node:
    transport = network.transport(replica_id, address=replica_id)
    return Node.open(url, replica_id=replica_id, transport=transport, peers=peers, settings=QUICK)


async def until_stored(node: Node, *keys: str) -> None:
    """Wait until a node stores the states of these keys and no others."""
    with anyio.fail_after(PATIENCE_SECONDS):
        while True:
            await node.replicator.checkpoint()
            if [state.key for state in await replica_store_of(node).states(limit=100) if state.key not in NOTICES] == [
                *keys
            ]:
                return
            await anyio.sleep(0.05)


async def values_of(node: Node) -> dict[str, object]:
    return {key: (await node.replicator.find(key)).value for key in await node.replicator.keys().run_collect()}
