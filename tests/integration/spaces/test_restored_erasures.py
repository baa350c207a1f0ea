"""An erasure reaches the devices, even if the space is restored before they hear of it."""

import shutil

import pytest

from replication.spaces import back_up_hub, restore_space
from tests.integration.spaces.customers import Stay
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in

pytestmark = pytest.mark.anyio


def stays(node):
    return node.journal.replicated_event_stream("stays", Stay, replica_id=node.replica_id, follows="journal")


async def addresses(node) -> list[str | None]:
    return [each.address for each in await stays(node).query().run_collect()]


async def forget(hub, guest: str) -> None:
    async with hub.space("acme") as acme:
        await acme.node.journal.forget(guest)


async def saved(hub, folder):
    return (await back_up_hub(hub.registry, folder / "backups", keys=folder / "keys")).folder


@pytest.mark.parametrize("moment", ["unused", "empty", "written"])
@pytest.mark.parametrize("restores", [1, 2])
async def test_an_offline_device_hears_of_an_erasure_that_the_backup_lacks(tmp_path, caplog, moment, restores):
    async with hub_in(tmp_path, keys=True) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        backups = {"unused": await saved(hub, tmp_path)}
        async with device(hub, "acme", "ana", secret, tmp_path / "ana.db", keys=tmp_path / "ana.keys") as ana:
            await add(ana, "milk", 2)
            backups["empty"] = await saved(hub, tmp_path)
            await stays(ana).persist([Stay("7", "Main Street"), Stay("8", "Side Street")])
            await ana.wait_until_held(2, timeout=PATIENCE)
            backups["written"] = await saved(hub, tmp_path)
        await forget(hub, "7")
        for _ in range(restores):
            await restore_space(hub.registry, backups[moment], "acme")
        async with device(hub, "acme", "ana", secret, tmp_path / "ana.db", keys=tmp_path / "ana.keys") as ana:
            await ana.sync(timeout=PATIENCE)
            async with hub.space("acme") as acme:
                await acme.node.wait_until_forgotten("7", timeout=PATIENCE)
            assert await addresses(ana) == [None, "Side Street"]
    assert "forget again" not in caplog.text


async def test_a_person_who_has_returned_survives_the_copy_of_the_erasure(tmp_path):
    async with hub_in(tmp_path, keys=True) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret, keys=tmp_path / "ana.keys") as ana:
            await stays(ana).persist(Stay("7", "Main Street"))
            await ana.wait_until_held(2, timeout=PATIENCE)
            backup = await saved(hub, tmp_path)
            await ana.journal.forget("7")
            await ana.wait_until_forgotten("7", timeout=PATIENCE)
            await stays(ana).persist(Stay("7", "New Street"))
            await restore_space(hub.registry, backup, "acme")
            await add(ana, "milk", 2)
            await ana.sync(timeout=PATIENCE)
            await ana.wait_until_held(2, timeout=PATIENCE)
            async with hub.space("acme") as acme:
                assert await addresses(acme.node) == await addresses(ana) == [None, "New Street"]
                await acme.node.journal.forget("8")
                await acme.node.wait_until_forgotten("8", timeout=PATIENCE)  # no confirmation is stuck


@pytest.mark.parametrize("is_erased", [False, True])
@pytest.mark.parametrize("loss", [lambda file: file.unlink(), lambda file: file.write_text("damaged")])
async def test_a_restore_warns_of_erasures_that_no_journal_has(tmp_path, caplog, loss, is_erased):
    async with hub_in(tmp_path, keys=True) as hub:
        await admitted(hub, "acme")
        await forget(hub, "6")
        backup = await saved(hub, tmp_path)
        if is_erased:
            await forget(hub, "7")
        [space] = await hub.registry.spaces()
    loss(space.journal)
    async with hub_in(tmp_path, keys=True) as hub:
        await restore_space(hub.registry, backup, "acme")
    assert ("forget again" in caplog.text) == is_erased


async def test_a_journal_that_was_copied_back_warns_of_erasures(tmp_path, caplog):
    async with hub_in(tmp_path, keys=True) as hub:
        await admitted(hub, "acme")
        await forget(hub, "6")
        [space] = await hub.registry.spaces()
    copy = shutil.copytree(space.journal.parent, tmp_path / "copy")
    shutil.rmtree(space.journal.parent)
    shutil.copytree(copy, space.journal.parent)
    async with hub_in(tmp_path, keys=True) as hub, hub.space("acme"):
        assert "forget again" in caplog.text
