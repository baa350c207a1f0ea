"""What the devices of a customer write into a space, and how they wait for it."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import anyio

from calliope import event
from calliope.personal import Personal
from crdts import LWWMap
from replication import Node
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import PATIENCE, add, items


@dataclass
class Stay:
    guest: str
    address: Annotated[str | None, Personal("guest")]


async def addresses(hub) -> list[str | None]:
    async with hub.space("acme") as acme:
        return [each.address async for each in acme.node.journal.event_stream("stays", Stay).query()]


async def add_guests(hub) -> None:
    async with hub.space("acme") as acme:
        for stay in (Stay("7", "Main Street"), Stay("8", "Side Street")):
            await acme.node.journal.event_stream("stays", Stay).persist(stay)
        (acme.folder / "view.txt").write_text("Main Street")


async def write(hub, space: str, item: str) -> Path:
    async with hub.space(space) as opened:
        await add(opened.node, item)
        return opened.folder


@event("spaces.visit")
@dataclass(frozen=True)
class Visit:
    customer: str
    address: Annotated[str | None, Personal("customer")]


def visits(node):
    return node.journal.replicated_event_stream("visits", Visit, replica_id=node.replica_id, follows="observed")


LIMIT = 400_000


async def fill(node, replicas=2):
    await node.replicator.update("photo", LWWMap, lambda each: each.assign("a", bytes(500_000)))
    await node.wait_until_held(replicas, PATIENCE)


def is_told_to_wait(node: Node) -> bool:
    return any(each._peer_sleeps and not each.begins_again for each in node._engine.lines.quiet.values())


async def asleep(hub, *nodes: Node) -> None:
    def sleeps(node: Node) -> bool:
        # A device is also told to wait before its space opens. Then it has no report of the hub yet.
        return is_told_to_wait(node) and bool(node._core.peer_reports.of("hub"))

    await until(lambda: all(map(sleeps, nodes)) and not hub.open_spaces)


async def shows(node: Node, item: str) -> None:
    with anyio.fail_after(PATIENCE):
        while item not in await items(node):  # noqa: ASYNC110 - a read at two replicas would wake the space
            await anyio.sleep(0.01)
