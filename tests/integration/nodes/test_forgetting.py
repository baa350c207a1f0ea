"""Real nodes keep nothing of deleted keys, and bring none back from a backup."""

import shutil
import tarfile
from pathlib import Path

import pytest

from crdts import GCounter, ORSet, Text
from replication.transports.memory import MemoryNetwork
from tests.helpers.samples import for_each_sample
from tests.integration.nodes.forgetting import node_on, until_stored, values_of
from tests.integration.nodes.replicas_on_servers import replica_store_of, same

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def network():
    async with MemoryNetwork() as network:
        yield network


@pytest.mark.parametrize("is_compacted", [False, True])
async def test_a_restored_device_keeps_its_offline_changes_and_brings_nothing_back(
    network, tmp_path: Path, is_compacted: bool
):
    disk, backup = tmp_path / "phone", tmp_path / "backup"
    disk.mkdir()
    async with node_on(network, tmp_path / "home.db", "home") as home:
        async with node_on(network, disk / "phone.db", "phone", "home") as phone:
            for node in (home, phone):
                await node.replicator.update("visits", GCounter, GCounter.increment)
                for key in ("cart", "session"):
                    await node.replicator.update(key, ORSet, lambda items, name=node.replica_id: items.add(name))
            await same([home, phone])
        shutil.copytree(disk, backup)
        async with node_on(network, disk / "phone.db", "phone", "home") as phone:
            for key in ("cart", "session", "visits"):
                await home.replicator.delete(key)
            await until_stored(home)
            await until_stored(phone)
        if is_compacted:
            await replica_store_of(home).forget_operations(through=replica_store_of(home).checkpoint)
    shutil.rmtree(disk)
    backup.rename(disk)
    async with node_on(network, disk / "phone.db", "phone", "home") as phone:
        await phone.replicator.update("cart", ORSet, lambda cart: cart.add("tea"))
        await phone.replicator.update("visits", GCounter, lambda visits: visits.increment(10))
        async with node_on(network, tmp_path / "home.db", "home") as home:
            await same([home, phone])
            assert await values_of(home) == await values_of(phone) == {"cart": {"tea"}, "visits": 10}
            assert bool(replica_store_of(phone).floor) == is_compacted
            await until_stored(phone, "cart", "visits")


async def test_a_stored_journal_with_forgotten_keys_is_continued(network, tmp_path: Path):
    with tarfile.open(Path(__file__).parents[2] / "data/stored/forgotten-keys-1.tar.gz") as sample:
        sample.extractall(tmp_path, filter="data")
    async with node_on(network, tmp_path / "anna", "anna") as anna, node_on(network, "memory://", "ben", "anna") as ben:
        await anna.replicator.update("cart", ORSet, lambda cart: cart.add("tea"))
        await same([anna, ben])
        assert await values_of(anna) == await values_of(ben) == {"cart": {"tea"}, "visits": 3}
        assert min((await ben.replicator.get("cart", ORSet)).version.values()) > 3  # no counter is used again


async def test_a_stored_journal_with_retired_logs_is_continued(network, tmp_path: Path):
    with tarfile.open(Path(__file__).parents[2] / "data/stored/retired-logs-1.tar.gz") as sample:
        sample.extractall(tmp_path, filter="data")
    async with node_on(network, tmp_path / "anna", "anna") as anna, node_on(network, "memory://", "ben", "anna") as ben:
        await same([anna, ben])
        await ben.replicator.update("note", Text, lambda note: note.insert(2, "e"))
        await same([anna, ben])
        assert await values_of(anna) == await values_of(ben) == {"note": "[tea]"}
        assert len((await anna.replicator.get("note", Text)).version) == 2


@for_each_sample("short-contexts-2.tar.gz")
async def test_a_stored_journal_with_short_contexts_is_continued(sample, network, tmp_path: Path):
    with tarfile.open(sample) as packed:
        packed.extractall(tmp_path, filter="data")
    async with node_on(network, tmp_path / "anna", "anna") as anna, node_on(network, "memory://", "ben", "anna") as ben:
        await same([anna, ben])
        assert await values_of(anna) == await values_of(ben) == {"cart": {2, 3}}
        await anna.replicator.update("cart", ORSet, lambda cart: cart.remove(2))
        await same([anna, ben])
        assert await values_of(ben) == {"cart": {3}}
