"""What an operator sees of a node, and does to it."""

import anyio
from click.testing import CliRunner

from calliope.errors import StorageFullError
from calliope.stores.memory import MemoryStore
from replication import Node
from replication.commands.application import application
from tests.unit.replication.nodes.operation.clusters import Cluster


async def status_of(opened):
    return await anyio.to_thread.run_sync(CliRunner().invoke, application, ["status", str(opened.client.make_url(""))])


async def restore_hub(cluster: Cluster, backup: MemoryStore) -> Node:
    await cluster.stop("hub")
    cluster.stores["hub"] = backup
    return await cluster.start("hub")


def refuse_entries(monkeypatch, store: MemoryStore) -> None:
    receive = MemoryStore.receive

    async def failing(self, entries, **options):
        if self is store:
            raise StorageFullError("the disk is full")
        await receive(self, entries, **options)

    monkeypatch.setattr(MemoryStore, "receive", failing)
