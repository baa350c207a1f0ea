"""The sync status of a device, with a real hub."""

import json
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import anyio
import pytest

from calliope import Journal, JournalClosedError
from crdts import GCounter
from replication import Node, SyncStatus
from replication.spaces import Hub
from tests.helpers.ports import reserved_port

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def hub(tmp_path):
    async with Hub.open(tmp_path / "hub", listen="127.0.0.1:0") as opened:
        await opened.registry.add_space("shop")
        yield opened


@pytest.fixture
async def till(hub, tmp_path):
    secret = await hub.registry.add_device("shop", "till")
    return partial(
        Node.open, tmp_path / "till.db", replica_id="till", cluster="shop", secret=secret, peers=[hub.address]
    )


async def first_status(node, condition):
    return (await node.watch_sync_status().filter(condition).timeout(60).take(1).run_collect())[0]


async def sell(node):
    await node.replicator.update("sold", GCounter, lambda sold: sold.increment())


async def test_the_status_follows_the_exchange_and_keeps_its_time_over_an_offline_start(hub, till):
    async with till(peers=[]) as node:
        await sell(node)
        assert await node.sync_status() == SyncStatus(
            False, False, 1, None, None, "offline", "this node has no address to connect to"
        )
        node.add_peer(hub.address)
        synced = await first_status(node, lambda status: status.is_synced)
        assert synced == SyncStatus(True, True, 0, 0, synced.last_synced_at)
        sent_bytes = node.sent_bytes
        assert (await node.sync_status(), node.sent_bytes) == (synced, sent_bytes)
        node.remove_peer(hub.address)
        await first_status(node, lambda status: status.problem == "offline")
        await sell(node)
    with reserved_port() as port:
        async with till(peers=[f"127.0.0.1:{port}"]) as node:
            status = await first_status(node, lambda status: status.problem)
    assert (status.problem, status.entries_to_send, status.last_synced_at) == ("unreachable", 1, synced.last_synced_at)


async def test_the_time_is_stored_although_no_caller_asks(till):
    async with till() as node:
        with anyio.fail_after(60):
            while "last_synced" not in await node.journal.store.remembered():  # noqa: ASYNC110
                await anyio.sleep(0.05)


async def test_refusals_are_values(hub, till):
    for secret in ("another secret of sufficient length", None):
        async with till(secret=secret) as node:
            assert (await first_status(node, lambda status: status.problem)).problem == "wrong_secret"
    async with till() as node:
        await node.sync()
        await hub.registry.revoke("shop", "till")
        assert (await first_status(node, lambda status: status.problem)).problem == "revoked"


async def test_a_full_space_is_the_problem_until_it_takes_the_writes(hub, till):
    await hub.registry.set_limit("shop", 1)
    async with till() as node:
        await sell(node)
        assert (await first_status(node, lambda status: status.problem)).problem == "space_full"
        await hub.registry.set_limit("shop", 2**30)
        await node.sync(60)
        assert (await node.sync_status()).problem is None


async def test_an_offline_node_does_not_show_mere_bookkeeping_as_unsent():
    async with Node.open("memory://", replica_id="till") as node:
        await node.replicator.delete("missing", request_id="only a receipt")
        assert node.journal.store.vector
        assert (await node.sync_status()).entries_to_send == 0


async def test_a_watch_ends_with_its_node():
    async def watch(node):
        with anyio.fail_after(60), pytest.raises(JournalClosedError):
            await node.watch_sync_status().run_collect()

    async with anyio.create_task_group() as tasks, Node.open("memory://", replica_id="till") as node:
        tasks.start_soon(watch, node)
        await anyio.wait_all_tasks_blocked()


async def test_the_stored_sample_is_read(tmp_path):
    ((name, fact),) = json.loads((Path(__file__).parents[3] / "data/stored/last-synced-1.json").read_text()).items()
    async with Journal.open(tmp_path / "till.db") as journal:
        await journal.store.remember(name, fact.encode())
    async with Node.open(tmp_path / "till.db", replica_id="till") as node:
        assert (await node.sync_status()).last_synced_at == datetime(2026, 12, 31, 7, tzinfo=UTC)
