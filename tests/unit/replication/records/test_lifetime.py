"""Records when calls are cancelled, the node closes, or the hub is restored."""

from functools import partial
from unittest.mock import AsyncMock

import anyio
import pytest

from calliope.errors import JournalClosedError, StorageFullError
from calliope.stores.memory import MemoryStore
from replication import Node, QuorumTimeoutError
from replication import node as node_module
from replication.keys.machinery import KeyMachinery
from replication.records import Records
from tests.simulation.node_stories import copy_of
from tests.unit.replication.nodes.operation.clusters import in_virtual_time
from tests.unit.replication.nodes.operation.operators import restore_hub
from tests.unit.replication.records.devices import Inspection


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("then", ["edit", "replace"])
async def test_a_change_follows_a_cancelled_edit_that_is_still_being_stored(both, monkeypatch, then):
    things = both.anna.things
    mill = await things.insert(Inspection("Mill", notes="a"))
    append, cancelled, disk = MemoryStore.append_operations, anyio.CancelScope(), anyio.Event()

    async def slowly(self, changes):
        cancelled.cancel()
        await disk.wait()
        return await append(self, changes)

    async def edit() -> None:
        async with things.edit(mill) as record:
            record.score += 1
            record.notes += "b"

    monkeypatch.setattr(MemoryStore, "append_operations", slowly)
    with cancelled:
        await edit()
    replace = partial(things.replace, mill, Inspection("Mill", notes="ab"), was=Inspection("Mill", notes="a"))
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(edit if then == "edit" else replace)
        await anyio.wait_all_tasks_blocked()
        disk.set()
    stored = await things.get(mill)
    assert (stored.score, stored.notes) == ((2, "abb") if then == "edit" else (1, "ab"))


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_watch_ends_when_the_node_closes_before_the_records(tmp_path):
    async def watch() -> None:
        async for _ in things.watch():
            stop.set()

    opened, stop, nodes = anyio.Event(), anyio.Event(), []

    async def run_node() -> None:
        async with Node.open("memory://", replica_id="anna") as node:
            nodes.append(node)
            opened.set()
            await stop.wait()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(run_node)
        await opened.wait()
        async with Records.open(nodes[0], tmp_path / "index.db") as records:
            things = await records.collection("things", Inspection)
            with anyio.fail_after(60), pytest.raises(JournalClosedError):
                await watch()


@pytest.mark.slow
@pytest.mark.parametrize("has_hub", [True, False])
@in_virtual_time
async def test_unsynced_warns_if_it_cannot_name_a_deletion_that_a_member_lacks(
    cluster, monkeypatch, tmp_path, caplog, has_hub
):
    monkeypatch.setattr(node_module, "KeyMachinery", partial(KeyMachinery, log_kept_bytes=0))
    device = await cluster.start("device", "hub")
    async with Records.open(device, tmp_path / "index.db") as records:
        things = await records.collection("things", Inspection)
        mill = await things.insert(Inspection("Mill"))
        if has_hub:
            await cluster.start("hub")
            await device.sync()
            backup = copy_of(cluster.stores["hub"])
        await things.delete(mill)
        await anyio.sleep(60)
        await device.replicator.checkpoint()
        if has_hub:
            await restore_hub(cluster, backup)
            monkeypatch.setattr(cluster.stores["hub"], "save_states", AsyncMock(side_effect=StorageFullError("full")))
            with pytest.raises(QuorumTimeoutError):
                await device.sync(20)
        await things.unsynced()
        await things.unsynced()
    assert caplog.text.count("may lack deleted records") == has_hub
