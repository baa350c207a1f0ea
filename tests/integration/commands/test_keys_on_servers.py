"""A tool counts the keys of a journal on a server while a node runs on it, and follows what the node changes."""

import pytest

from calliope import Journal
from crdts import GCounter
from replication import Node
from replication.records.inspection.counts import count_keys
from tests.helpers import nats
from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


async def keys_are_counted(url: str) -> None:
    async with Node.open(url, replica_id="anna") as node, Journal.open(url, read_only=True) as journal:
        for key in ("a", "b", "c"):
            await node.replicator.update(key, GCounter, lambda counter: counter.increment())
        assert (await count_keys(journal)).keys == 3
        await node.replicator.checkpoint()
        await node.journal.store.forget_operations(through=node.journal.store.checkpoint)
        await node.replicator.delete("b")
        assert (await count_keys(journal)).keys == 2


async def test_on_postgresql(postgres_url: str):
    await keys_are_counted(url_of_schema(postgres_url, new_schema()))


async def test_on_nats():
    with nats.server() as url:
        await keys_are_counted(nats.url_of_journal(url, nats.new_journal()))
