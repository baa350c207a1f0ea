"""A restarted hub answers idle devices without opening their space, and serves devices with work first."""

import os
import sqlite3
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from pathlib import Path

import anyio
import pytest

from crdts import VersionVector
from replication import Node, QuorumTimeoutError, wire
from replication.operation import syncing
from replication.spaces import Reader, Registry, open_spaces, reception, restores, triage
from tests.helpers.waiting import until
from tests.integration.spaces.customers import asleep, is_told_to_wait, shows
from tests.integration.spaces.hubs import PATIENCE, QUICK, add, admitted, device, hub_in, items_at, told

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@pytest.fixture
async def nodes(tmp_path):
    """Return two writers and a reader that hold all that their stopped hub holds. A third writer is switched off."""
    async with AsyncExitStack() as stack:
        async with hub_in(tmp_path) as hub:
            secrets = [
                *await admitted(hub, "acme", "ana", "ben"),
                await hub.registry.add_device("acme", "tv", reader=True),
            ]
            async with device(hub, "acme", "van", await hub.registry.add_device("acme", "van")) as absent:
                await add(absent, "milk", replicas=2)
            settings = replace(QUICK, suspect_after_seconds=0.3)
            nodes = [
                await stack.enter_async_context(device(hub, "acme", name, secret, kind=kind, settings=settings))
                for name, secret, kind in zip(["ana", "ben", "tv"], secrets, [Node, Node, Reader], strict=True)
            ]
            await nodes[0].sync(PATIENCE)
            await add(nodes[0], "milk", replicas=3)
            async with hub.space("acme") as acme:
                await until(lambda: all(acme.node.is_level_with(each.replica_id) for each in nodes))
                await until(lambda: len({each._core.summary().incarnations for each in (acme.node, *nodes[:2])}) == 1)
                for node in nodes:
                    node.remove_peer(hub.address)
        yield nodes


@pytest.fixture
def busy_hub(nodes, tmp_path, monkeypatch):
    """Return the next hub. Its long queue never moves, and it opens no space by itself."""
    make = reception.Reception.__init__

    def with_full_queue(self, *arguments):
        make(self, *arguments)
        self._arriving = type(self._arriving)(0)

    monkeypatch.setattr(reception.Reception, "__init__", with_full_queue)
    monkeypatch.setattr(open_spaces, "WAKING_MAX", 0)
    monkeypatch.setattr(triage, "TELLING_SECONDS", 0)
    return hub_in(tmp_path)


async def fall_asleep(hub, *nodes: Node) -> None:
    for node in nodes:
        node.add_peer(hub.address)
    await asleep(hub, *nodes)


async def queues(hub, node: Node) -> None:
    lobby = hub._spaces.lobby((await hub.registry.tables.space("acme")).id)
    node.add_peer(hub.address)
    await until(lambda: lobby._queueing or node._core.peer_reports.of("hub"))
    assert lobby._queueing


async def test_idle_devices_sleep_on_and_see_each_other_until_one_writes(nodes, busy_hub, caplog):
    ana, ben, tv = nodes
    async with busy_hub as hub:
        await fall_asleep(hub, ana, tv)
        await until(lambda: not ana._core.is_alive("ben"))
        await fall_asleep(hub, ben)
        await until(lambda: ana._core.is_alive("ben") and ben._core.is_alive("ana"))
        await ben.wait_until_held(3, PATIENCE)
        for _ in range(2):  # each gossip round could send a message that wakes the space
            rounds = {node: node._core.next_tick for node in nodes}
            await until(lambda rounds=rounds: all(node._core.next_tick > at for node, at in rounds.items()))
        assert not hub.open_spaces
        assert {(d.is_connected, d.is_behind, d.is_ahead) for d in (await hub.registry.devices("acme"))[:3]} == {
            (True, False, False)
        }
        await add(ana, "tea", replicas=3)
        await shows(tv, "tea")
    assert not caplog.text


@pytest.mark.parametrize("event", ["sync", "write on the hub", "revocation"])
async def test_that_sleep_ends_like_any_other(nodes, busy_hub, caplog, event):
    async with busy_hub as hub:
        await fall_asleep(hub, ana := nodes[0])
        if event == "sync":
            await ana.sync(PATIENCE)
        elif event == "revocation":
            await hub.registry.revoke("acme", "ana")
            await told(caplog, "was revoked")
        else:
            async with hub.space("acme") as acme:
                await add(acme.node, "tea")
            await shows(ana, "tea")


@pytest.mark.parametrize("has_digest", [True, False])
async def test_a_device_with_a_change_passes_the_queue(nodes, busy_hub, has_digest):
    await add(ana := nodes[0], "tea")
    async with busy_hub as hub:
        await hub.registry.tables.rows("DELETE FROM digests WHERE NOT ?", has_digest)  # as after an upgrade
        ana.add_peer(hub.address)
        await ana.wait_until_held(2, PATIENCE)
        assert await items_at(hub, "acme") == {"milk", "tea"}


@pytest.mark.parametrize("doubt", ["journal changed", "killed", "restored", "unconfirmed", "device restarted"])
async def test_no_device_sleeps_on_a_digest_that_may_be_outdated(nodes, busy_hub, doubt):
    async with busy_hub as hub:
        if doubt == "journal changed":
            await hub.registry.tables.rows("UPDATE spaces SET stamp = ''")  # or the start would make it due
            os.utime((await hub.registry.spaces())[0].journal)
        elif doubt == "killed":
            await hub.registry.tables.rows("UPDATE spaces SET due = 0")
        elif doubt == "restored":
            await hub.registry.note_restore()
        elif doubt == "unconfirmed":
            await hub.registry.tables.rows("""UPDATE digests SET up_to_date = '["ben"]'""")
        else:
            nodes[0]._core.start(anyio.current_time())
        await queues(hub, nodes[0])


async def test_a_queued_sync_keeps_waiting_and_a_timeout_names_the_queue(nodes, busy_hub, monkeypatch):
    looks, is_queued = [], syncing.Syncing._is_queued
    monkeypatch.setattr(syncing.Syncing, "_is_queued", lambda self: looks.append(self) or is_queued(self))
    async with busy_hub as hub, anyio.create_task_group() as tasks:
        await hub.registry.tables.rows("DELETE FROM digests")
        await queues(hub, ana := nodes[0])
        with pytest.raises(QuorumTimeoutError, match="waits in its queue"):
            await ana.sync(0)
        with monkeypatch.context() as impatient:
            for name in "LOOK_SECONDS", "PATIENCE_SECONDS", "STALLED_SECONDS":
                impatient.setattr(syncing, name, 0.01)
            tasks.start_soon(ana.sync)
            await until(lambda: len(looks) > 10)
        await items_at(hub, "acme")


async def test_a_sync_keeps_waiting_while_its_space_opens_slowly(nodes, busy_hub, monkeypatch):
    may_open, opened = anyio.Event(), reception.Reception._opened

    async def slowly(*arguments):
        await may_open.wait()
        return await opened(*arguments)

    monkeypatch.setattr(reception.Reception, "_opened", slowly)
    await add(ana := nodes[0], "tea")
    async with busy_hub as hub:
        ana.add_peer(hub.address)
        await until(lambda: is_told_to_wait(ana))
        with pytest.raises(QuorumTimeoutError, match="waits in its queue"):
            await ana.sync(0)
        may_open.set()
        await ana.sync(PATIENCE)


async def test_a_busy_hub_tells_a_device_why_its_space_does_not_open(nodes, busy_hub, caplog):
    await add(ana := nodes[0], "tea")
    async with busy_hub as hub:
        (await hub.registry.spaces())[0].journal.unlink()
        ana.add_peer(hub.address)
        await told(caplog, "has failed")
        assert (await hub.registry.devices("acme"))[0].is_ahead


async def test_a_stored_digest_is_read_and_is_deleted_with_its_space(tmp_path):
    with closing(sqlite3.connect(tmp_path / "registry.db")) as connection:
        for sample in "hub-registry-1.sql", "hub-digests-1.sql":
            connection.executescript((Path(__file__).parents[3] / "data/stored" / sample).read_text())
    async with Registry.open(tmp_path) as registry:
        secret, space = await registry.add_device("acme", "sample"), await registry.tables.space("acme")
        await registry.tables.rows("UPDATE spaces SET due = NULL")
        [(_, digest)] = await registry.tables.rows(triage._KNOWN, "4096 17 4096", space.id, "sample", secret)
        assert wire.decode(digest).own.vector == VersionVector({"sample~01": 3})
        assert await registry.tables.transaction(lambda each: restores.note_chown(each, registry.folder)) == 17
        await registry.delete_space("acme")
        assert not await registry.tables.rows("SELECT * FROM digests")
