"""A hub confirms no change of a registry that is lost, and closes no space whose files are lost."""

import os
import sqlite3
from contextlib import closing

import aiohttp
import pytest

from calliope import StorageError
from replication.spaces import Registry, SpaceUnavailableError
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import add, admitted, hub_in, items_at

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open"),
]


async def test_a_hub_with_a_deleted_registry_admits_no_device_and_fails_its_probe(tmp_path):
    async with hub_in(tmp_path) as hub, aiohttp.ClientSession() as session:
        await admitted(hub, "acme")
        hub.registry.folder.registry.unlink()
        with pytest.raises(StorageError, match=r"registry\.db was deleted"):
            await hub.registry.add_device("acme", "phone")
        async with session.get(f"http://{hub.address.removeprefix('ws://')}/health") as response:
            assert response.status == 503
    assert not hub.registry.folder.registry.exists()


def checkpoint(registry: Registry) -> None:
    with closing(sqlite3.connect(registry.folder.registry)) as connection:
        assert connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0] == 0


@pytest.mark.parametrize(
    "change",
    [
        lambda registry: registry.add_space("zeta"),
        lambda registry: registry.add_device("acme", "tablet"),
        lambda registry: registry.revoke("acme", "phone"),
        lambda registry: registry.delete_space("acme"),
    ],
)
async def test_a_registry_that_an_older_copy_overwrites_is_refused(tmp_path, change):
    async with Registry.open(tmp_path) as registry:
        await registry.add_space("acme")
        await registry.add_device("acme", "phone")
    backup = registry.folder.registry.read_bytes()
    async with Registry.open(tmp_path) as registry, Registry.open(tmp_path) as other:
        await change(registry)
        await other.spaces()
        checkpoint(registry)
        registry.folder.registry.write_bytes(backup)
        for each in (registry, other):
            with pytest.raises(StorageError, match=r"registry\.db was overwritten"):
                await each.add_space("late")


async def test_a_registry_whose_devices_were_deleted_with_their_space_is_not_refused(tmp_path):
    async with Registry.open(tmp_path) as registry:
        await registry.add_space("acme")
        await registry.add_device("acme", "phone")
        await registry.delete_space("acme")
        checkpoint(registry)
        assert await registry.spaces() == []


@pytest.mark.parametrize("name", ["journal", "keys"])
async def test_a_space_whose_file_is_lost_stays_open_because_it_may_hold_the_only_copy(tmp_path, caplog, name):
    async with hub_in(tmp_path, keys=True, open_max=1, idle_seconds=0.01) as hub:
        await admitted(hub, "acme")
        await admitted(hub, "zeta")
        async with hub.space("acme") as acme:
            await add(acme.node, "milk")
            file = getattr(hub.registry.folder, name)(acme.folder.name)
            file.rename(tmp_path / "away")
        await until(lambda: "stays open" in caplog.text or not hub.open_spaces)
        with pytest.raises(SpaceUnavailableError, match="limit of 1 open spaces"):
            await items_at(hub, "zeta")
        assert hub.open_spaces == ["acme"]

        (tmp_path / "away").rename(file)
        await until(lambda: not hub.open_spaces)
        assert await items_at(hub, "acme") == {"milk"}


async def test_a_registry_that_the_backup_api_takes_back_is_refused(tmp_path):
    async with Registry.open(tmp_path) as registry:
        await registry.add_space("acme")
        await registry.add_device("acme", "phone")
        with closing(sqlite3.connect(registry.folder.registry)) as live, closing(sqlite3.connect(":memory:")) as backup:
            live.backup(backup)
            await registry.revoke("acme", "phone")
            backup.backup(live)
        for _ in range(2):
            with pytest.raises(StorageError, match=r"registry\.db was restored from an older backup"):
                await registry.add_space("late")
