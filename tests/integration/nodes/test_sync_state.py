"""The sync state and a mirror on every store, with a hub, other processes, a reader and shared workers."""

import tempfile
from collections.abc import Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from uuid import uuid4

import pytest

from calliope import Journal
from crdts import ORSet
from replication import Node, QuorumTimeoutError, Unsynced
from replication.asgi import SharedNode
from replication.spaces import Hub, Reader
from tests.helpers import nats, postgres
from tests.unit.replication.keys.copies import Copy

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


@dataclass(frozen=True)
class Noted:
    text: str


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def url(request, tmp_path) -> Iterator[str]:
    if request.param == "sqlite":
        yield str(tmp_path / "device.db")
    elif request.param == "postgres":
        server = request.getfixturevalue("postgres_url")
        yield f"{server}{'&' if '?' in server else '?'}schema={postgres.new_schema()}"
    else:
        with nats.server() as server:
            yield nats.url_of_journal(server, nats.new_journal())


@asynccontextmanager
async def hub_in(folder):
    async with Hub.open(folder / "hub", listen="127.0.0.1:0") as hub:
        await hub.registry.add_space("acme")
        yield hub


async def names_of(hub: Hub, device: str, **options) -> dict:
    return {"cluster": "acme", "replica_id": device, "secret": await hub.registry.add_device("acme", device, **options)}


async def note(journal: Journal, *texts: str) -> list[str]:
    stream = journal.replicated_event_stream("notes", Noted, replica_id=f"clerk of {texts[0]}", follows="observed")
    await stream.persist([Noted(text) for text in texts])
    return [record.id for record in await stream.records().run_collect()][-len(texts) :]


async def test_a_restarted_device_knows_its_unsynced_keys_and_the_events_of_other_processes(url, tmp_path):
    copy = Copy()
    async with hub_in(tmp_path) as hub:
        names = await names_of(hub, "device")
        async with Node.open(url, peers=[hub.address], **names) as node, Journal.open(url) as other:
            await node.replicator.update("r/1", ORSet, lambda value: value.add(1))
            await note(other, "sent")
            await node.sync()
            assert not await node.unsynced()
            await node.replicator.mirror("r/", copy).catch_up()

        async with Node.open(url, replica_id="device", offline=True) as node, Journal.open(url) as other:
            assert not await node.unsynced()
            await node.replicator.update("r/2", ORSet, lambda value: value.add(2))
            ids = await note(other, "one", "two")
            assert await node.unsynced() == Unsynced(frozenset({"r/2"}), {"notes": ids})
            with pytest.raises(QuorumTimeoutError, match="this node is offline"):
                await node.sync()
            await node.replicator.mirror("r/", copy).catch_up()
            assert copy.written == ["r/1", "r/2"]

        async with Node.open(url, peers=[hub.address], **names) as node:
            await node.sync()
            assert not await node.unsynced()


async def test_a_reader_syncs_but_confirms_nothing(tmp_path):
    async with hub_in(tmp_path) as hub, hub.space("acme") as space:
        await space.node.replicator.update("r/1", ORSet, lambda value: value.add(1))
        names = await names_of(hub, "screen", reader=True)
        async with Reader.open("memory://", peers=[hub.address], **names) as reader:
            await reader.sync()
            assert await reader.replicator.keys().run_collect() == ["r/1"]
            assert not await reader.unsynced()
            assert (await space.node.unsynced()).keys == {"r/1"}


async def test_a_move_to_another_cluster_forgets_the_confirmations(tmp_path):
    async with hub_in(tmp_path) as hub:
        async with Node.open(tmp_path / "device.db", peers=[hub.address], **await names_of(hub, "device")) as node:
            await node.replicator.update("r/1", ORSet, lambda value: value.add(1))
            await node.sync()
        async with Node.open(tmp_path / "device.db", replica_id="device", cluster="other", move_from="acme") as node:
            assert "confirmed" not in await node.journal.store.remembered()
            assert (await node.unsynced()).keys == {"r/1"}


async def test_every_worker_of_a_shared_node_has_the_sync_state(tmp_path, monkeypatch):
    with tempfile.TemporaryDirectory() as folder:  # shorter than tmp_path, as the path of a socket must be
        monkeypatch.setattr(tempfile, "tempdir", folder)
        async with Node.open("memory://", replica_id="peer", listen="127.0.0.1:0") as peer:
            for peers in ([], [peer.address]):
                first, second = (SharedNode(tmp_path / "web.db", replica_id="web", peers=peers) for _ in range(2))
                async with first.running(), second.running(), Journal.open(tmp_path / "web.db") as journal:
                    token = await second.replicator.update("r/1", ORSet, lambda value: value.add(uuid4().hex))
                    ids = await note(journal, "one")
                    if peers:
                        await second.sync()
                        assert not await second.unsynced()
                        assert (await second.confirmed())[token.log_id] == token.number
                    else:
                        assert await second.unsynced() == Unsynced(frozenset({"r/1"}), {"notes": ids})
                        with pytest.raises(QuorumTimeoutError, match="knows only itself"):
                            await second.sync(timeout=0.01)
