"""What the tests of spaces share."""

from pathlib import Path

from crdts import ORSet
from replication import Node, Settings
from replication.spaces import Hub
from tests.helpers.waiting import until

QUICK = Settings(gossip_interval_seconds=0.05)
PATIENCE = 60.0


def hub_in(folder: Path, **options) -> Hub:
    return Hub.open(folder / "hub", **{"listen": "127.0.0.1:0", "settings": QUICK} | options)


def device(hub: Hub, space: str, name: str, secret: str, journal="memory://", kind=Node, **options) -> Node:
    options = {"peers": [hub.address], "settings": QUICK} | options
    return kind.open(journal, replica_id=name, cluster=space, secret=secret, **options)


async def admitted(hub: Hub, space: str, *names: str) -> list[str]:
    await hub.registry.add_space(space)
    return [await hub.registry.add_device(space, name) for name in names]


async def add(node: Node, item: str, replicas: int = 1) -> None:
    await node.replicator.update("items", ORSet, lambda items: items.add(item), replicas=replicas, timeout=PATIENCE)


async def items(node: Node, replicas: int = 1) -> set[str]:
    return set((await node.replicator.get("items", ORSet, replicas=replicas, timeout=PATIENCE)).value)


async def items_at(hub: Hub, space: str) -> set[str]:
    async with hub.space(space) as opened:
        return await items(opened.node)


async def told(caplog, reason: str) -> None:
    """Wait until a device has logged that the hub refused it for a reason."""
    await until(lambda: any(reason in text and "(says the other side)" in text for text in caplog.messages))
    caplog.clear()


def files_in(hub: Hub) -> set[str]:
    return {
        file.name
        for file in hub.registry.folder.path.rglob("*")
        if not file.name.startswith(("registry.db", "last-change"))
    }
