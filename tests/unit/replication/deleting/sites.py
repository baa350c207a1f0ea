"""Nodes that allow deletions, and notes for them to delete."""

from dataclasses import dataclass

from replication import Node, Settings
from tests.unit.replication.homes.box_office import settle


@dataclass(frozen=True)
class Noted:
    text: str


def allow(cluster, *, allows: bool = True, **settings) -> None:
    """Choose the settings of the nodes that start from now on."""
    cluster.settings = Settings(gossip_interval_seconds=1.0, allow_deletions=allows, **settings)


async def deleting(cluster, *names: str, **settings) -> list[Node]:
    allow(cluster, **settings)
    nodes = await cluster.form(names)
    await settle()
    return nodes


async def note(node: Node, stream_id: str, *texts: str) -> None:
    for text in texts:
        await node.journal.replicated_event_stream(stream_id, Noted, follows="journal").persist(Noted(text))


async def texts_of(node: Node, stream_id: str) -> list[str]:
    return [each.text async for each in node.journal.replicated_event_stream(stream_id, Noted).query(skip_removed=True)]


async def delete(node: Node, stream_id: str) -> bool:
    return await node.journal.delete_stream(stream_id, replicated=True)


def shift_clock(node: Node, seconds: float) -> None:
    """Set the wall clock of a node, for its events and for its comparison with its peers."""
    clock = node.journal._clock
    node.journal._clock = node._machinery.clocks._wall_clock = lambda: clock() + int(seconds * 1e6)
