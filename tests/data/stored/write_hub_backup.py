"""Wrote `hub-backup-1.tar.gz`: a backup of a hub with its keys, a space that moves, and its old registry."""

import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

import anyio

from replication.spaces import back_up_hub, move_out
from tests.integration.spaces.customers import add_guests
from tests.integration.spaces.hubs import add, admitted, device, hub_in


async def write(folder: Path) -> None:
    async with hub_in(folder, keys=True) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        await hub.registry.set_limit("acme", 10**8)
        await add_guests(hub)
        async with device(hub, "acme", "ana", secret) as node:
            await add(node, "milk", 2)
        await hub.registry.devices("acme")
        await back_up_hub(hub.registry, folder / "backups", keys=folder / "keys")
        await move_out(hub.registry, "acme", folder / "move")


if __name__ == "__main__":
    with TemporaryDirectory() as name, tarfile.open(Path(__file__).with_name("hub-backup-1.tar.gz"), "x:gz") as sample:
        anyio.run(write, Path(name))
        for part in ("backups", "keys", "move", "hub/registry.db"):
            sample.add(Path(name, part), part)
