"""A hub that tests can back up and restore while its devices keep their journals."""

import shutil
from pathlib import Path

from replication.spaces import Hub, Reader
from tests.integration.spaces.hubs import PATIENCE, add, device, hub_in, items, items_at

WRITERS = "till", "van", "tablet"


class Site:
    """A hub with the space "acme", its backup, and the journals of its devices."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.secrets: dict[str, str] = {}

    def hub(self) -> Hub:
        return hub_in(self.folder)

    def device(self, hub: Hub, name: str, **options):
        options |= {"kind": Reader} if name == "screen" else {}
        return device(hub, "acme", name, self.secrets[name], self.folder / f"{name}.db", **options)

    async def admit(self, hub: Hub, *names: str) -> None:
        if not await hub.registry.spaces():
            await hub.registry.add_space("acme")
        for name in names:
            self.secrets[name] = await hub.registry.add_device("acme", name, reader=name == "screen")

    async def visit(self, hub: Hub, name: str, item: str = "") -> set[str]:
        async with self.device(hub, name) as node:
            if item:
                await add(node, f"{name} {item}")
            await node.sync(PATIENCE)
            return await items(node)

    def back_up(self) -> None:
        shutil.copytree(self.folder / "hub", self.folder / "backup")

    def restore(self, part: str = "") -> None:
        shutil.rmtree(self.folder / "hub" / part)
        shutil.copytree(self.folder / "backup" / part, self.folder / "hub" / part)

    async def monday(self, hub: Hub) -> None:
        for name in WRITERS:
            await self.visit(hub, name, "monday")

    async def tuesday(self, hub: Hub, end: str = "revoked") -> None:
        """The van gets only some writes of the tablet, and does not learn of its end."""
        await self.visit(hub, "tablet", "early")
        await self.visit(hub, "van")
        await self.visit(hub, "tablet", "late")
        if end == "revoked":
            await hub.registry.revoke("acme", "tablet")
        elif end == "left":
            async with self.device(hub, "tablet") as tablet:
                await tablet.leave(PATIENCE)
        await self.visit(hub, "till", "tuesday")
        await self.visit(hub, "screen")

    async def lose_tuesday(self, end: str = "revoked", part: str = "") -> None:
        async with self.hub() as hub:
            await self.admit(hub, *WRITERS, "screen")
            await self.monday(hub)
        self.back_up()
        async with self.hub() as hub:
            await self.tuesday(hub, end)
        self.restore(part)

    async def check_equal(self, hub: Hub, expected: set[str]) -> None:
        for name in ("till", "van", "screen"):
            assert await self.visit(hub, name) == expected
        assert await items_at(hub, "acme") == expected
