"""A restore names what it does not bring back."""

from functools import partial

import anyio
import pytest
from click.testing import CliRunner

from replication.commands.application import application
from replication.spaces import back_up_hub, restore_hub, restore_space
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in

pytestmark = pytest.mark.anyio


async def test_a_device_that_has_left_since_the_backup_is_named_and_its_write_can_be_saved(tmp_path, caplog):
    async def left():
        return [each.name for each in await hub.registry.devices("acme") if each.state == "left"]

    async def write_and_leave(name, secret):
        async with device(hub, "acme", name, secret) as node:
            await add(node, f"from-{name}", 2)
            await node.leave(timeout=PATIENCE)
        with anyio.fail_after(PATIENCE):
            while name not in await left():  # noqa: ASYNC110 - a registry has no event
                await anyio.sleep(0.01)

    async with hub_in(tmp_path) as hub:
        ana, ben = await admitted(hub, "acme", "ana", "ben")
        await write_and_leave("ana", ana)
        backup = await back_up_hub(hub.registry, tmp_path / "backups")
        await write_and_leave("ben", ben)
        replaced = await restore_space(hub.registry, backup.folder, "acme")
        [space] = await hub.registry.spaces()
    assert "have left or were revoked: ben. " in caplog.text

    arguments = ["repair", f"{replaced}/space/journal.db", str(space.journal), "--save", f"{tmp_path}/saved.jsonl"]
    await anyio.to_thread.run_sync(partial(CliRunner().invoke, application, arguments))
    assert "from-ben" in (tmp_path / "saved.jsonl").read_text()


async def test_a_restore_of_all_spaces_names_those_that_it_leaves_out(tmp_path, caplog):
    async with hub_in(tmp_path) as hub:
        for name in ("acme", "beta", "gone"):
            await admitted(hub, name)
        await hub.registry.delete_space("gone")
        backup = await back_up_hub(hub.registry, tmp_path / "backups")
        await hub.registry.delete_space("beta")
        assert await restore_hub(hub.registry, backup.folder) == ["acme"]
    assert "these spaces were deleted or have moved, and stay so: beta" in caplog.messages
