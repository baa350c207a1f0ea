"""A space that has lost its key store does not go on with an empty one, and a restore brings the keys back."""

import shutil

import pytest

from replication.spaces import SpaceError, SpaceUnavailableError, back_up_hub, move_out, restore_hub, restore_space
from tests.integration.spaces.customers import add_guests, addresses
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in

pytestmark = pytest.mark.anyio


async def saved(hub, folder):
    return (await back_up_hub(hub.registry, folder / "backups", keys=folder / "keys")).folder


async def prepared(folder):
    """Return a backup of a stopped hub, and the file of its keys. The guest 7 was forgotten after that backup."""
    async with hub_in(folder, keys=True) as hub:
        await admitted(hub, "acme")
        await add_guests(hub)
        backup = await saved(hub, folder)
        async with hub.space("acme") as acme:
            await acme.node.journal.forget("7")
            await acme.node.wait_until_forgotten("7", timeout=PATIENCE)
    [file] = folder.glob("hub/keys/*/keys.db")
    return backup, file


@pytest.mark.parametrize("lose", [lambda file: file.unlink(), lambda file: shutil.rmtree(file.parent.parent)])
async def test_a_space_without_its_keys_is_neither_saved_nor_served_until_a_restore(tmp_path, caplog, lose):
    backup, file = await prepared(tmp_path)
    lose(file)
    async with hub_in(tmp_path, keys=True) as hub:
        with pytest.raises(SpaceError, match=r"keys\.db (is|are) missing"):
            await saved(hub, tmp_path)
        with pytest.raises(SpaceError, match=r"keys\.db (is|are) missing"):
            await move_out(hub.registry, "acme", tmp_path / "move")
        with pytest.raises(SpaceUnavailableError, match="has failed"):
            await addresses(hub)
        assert f"the keys {file} are missing" in caplog.text
        await restore_space(hub.registry, backup, "acme", keys=tmp_path / "keys")
        assert await addresses(hub) == [None, "Side Street"]


async def test_a_restore_passes_over_a_new_store_and_its_backups(tmp_path, caplog):
    backup, file = await prepared(tmp_path)
    file.write_bytes(b"")
    async with hub_in(tmp_path, keys=True) as hub:
        async with hub.space("acme") as acme:
            await add(acme.node, "milk")
        await saved(hub, tmp_path)
        await restore_space(hub.registry, backup, "acme", keys=tmp_path / "keys")
        assert await addresses(hub) == [None, "Side Street"]
        assert f"come from {tmp_path / 'keys' / backup.name}" in caplog.text
        caplog.clear()
        await restore_space(hub.registry, backup, "acme", keys=tmp_path / "keys")
        assert "come from" not in caplog.text


async def test_a_restore_with_keys_repairs_one_without(tmp_path):
    backup, _ = await prepared(tmp_path)
    async with hub_in(tmp_path / "new", keys=True) as hub:
        await restore_hub(hub.registry, backup, without_keys=True)
        async with hub.space("acme") as acme:
            await add(acme.node, "milk")
        await restore_hub(hub.registry, backup, keys=tmp_path / "keys")
        assert await addresses(hub) == ["Main Street", "Side Street"]


async def test_a_restore_says_what_to_do_with_damaged_keys(tmp_path):
    backup, file = await prepared(tmp_path)
    file.write_text("damaged")
    async with hub_in(tmp_path, keys=True) as hub:
        with pytest.raises(SpaceError, match=r"move .* away, and repeat"):
            await restore_space(hub.registry, backup, "acme", keys=tmp_path / "keys")
        file.parent.rename(tmp_path / "damaged")
        await restore_space(hub.registry, backup, "acme", keys=tmp_path / "keys")
        assert await addresses(hub) == [None, "Side Street"]


async def test_a_hub_can_begin_to_keep_keys_for_a_space_whose_devices_have_some(tmp_path):
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret, keys=tmp_path / "ana.keys") as ana:
            await ana.journal.forget("7")
            await add(ana, "milk", 2)
    async with hub_in(tmp_path, keys=True) as hub:
        await saved(hub, tmp_path)
        await add_guests(hub)
