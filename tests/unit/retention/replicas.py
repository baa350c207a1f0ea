"""Nodes with archives on a network in memory, and an aggregate whose state depends on the order of its events."""

from collections.abc import Callable
from dataclasses import dataclass

import anyio

from calliope import Journal
from calliope.domain import Decider, Repository, all_stand
from calliope.retention.replicated.whole_log import WholeLog
from calliope.stores.replica.archiving import archived_log
from crdts import VersionVector
from replication import Node
from replication.core.settings import Settings
from replication.transports.memory import MemoryNetwork

QUICK = Settings(gossip_interval_seconds=0.05, batch_bytes=400)

PATIENCE = 120


@dataclass(frozen=True)
class Said:
    text: str


CHAT = Decider((), lambda text, state: Said(text), lambda state, event: (*state, event.text))


class Cluster:
    """`url` gets the name of a journal or an archive."""

    def __init__(self, url: Callable[[str], str], network: MemoryNetwork) -> None:
        self.url = url
        self.network = network

    def node(self, name: str, *peers: str, **options) -> Node:
        options.setdefault("archive", self.url(f"{name}_old"))
        options.setdefault("local", [""])
        transport = self.network.transport(name, address=name)
        return Node.open(self.url(name), replica_id=name, peers=peers, transport=transport, settings=QUICK, **options)


def chat(node: Node, stream_id: str = "chat"):
    return node.journal.replicated_event_stream(stream_id, Said, replica_id=node.replica_id, follows="observed")


def chats(node: Node):
    return Repository(node.journal, CHAT, Said, replica_id=node.replica_id, conflict_policy=all_stand)


async def say(node: Node, texts, stream_id: str = "chat", **options) -> None:
    stream = chat(node, stream_id)
    for text in texts:
        await stream.persist(Said(text), **options)
    await noticed(node)


async def noticed(node: Node) -> None:
    """Wait until a node has read its own new entries; it archives no others."""
    with anyio.fail_after(PATIENCE):
        while (await node.members())[0].vector != node.journal.store.vector:  # noqa: ASYNC110 - nothing announces this
            await anyio.sleep(0.001)


async def heard(node: Node, stream_id: str = "chat") -> str:
    return "".join([event.text for event in await chat(node, stream_id).query().run_collect()])


async def agree(*nodes: Node) -> None:
    """Wait until all nodes hold the same, and each knows that."""
    for node in (*nodes, *nodes):
        await node.wait_until_held(len(nodes), PATIENCE)
        await noticed(node)


async def entries_in(log, have=None, bytes_max: int = 300) -> list:
    entries, after = [], 0
    while True:
        page = await log.read_log(have=have or VersionVector(), after=after, bytes_max=bytes_max)
        entries += page.entries
        if page.complete:
            return entries
        assert page.through > after
        after = page.through


async def log_of(journal: Journal) -> WholeLog:
    """Return the log as a node would find it that starts now."""
    archive = journal.reader.archive
    return WholeLog(journal.store, archived_log(await journal.store.remembered()), archive.store, archive.id)
