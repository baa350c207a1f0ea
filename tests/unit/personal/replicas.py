"""Nodes with keys on a network in memory, and a search for whatever could reveal a key."""

from contextlib import closing
from pathlib import Path
from shutil import copytree, rmtree

import apsw

from calliope import Journal
from calliope.personal.forgetting import STREAM_ID, KeysDestroyed
from calliope.shared_keys.envelopes import secrets_in
from calliope.shared_keys.events import KeysSent, person_of
from calliope.shared_keys.stream import KeyStream
from replication import Node
from replication.core.settings import Settings
from replication.transports.memory import MemoryNetwork
from tests.unit.personal.people import Happened

QUICK = Settings(gossip_interval_seconds=0.05, resend_after_seconds=0.5)

PATIENCE = 60


class Cluster:
    """Each node has a folder with `journal/` and `keys/`."""

    def __init__(self, folder: Path, network: MemoryNetwork) -> None:
        self.folder = folder
        self.network = network

    def node(self, name: str, *peers: str, **options) -> Node:
        options.setdefault("keys", self.file(name, "keys"))
        options.setdefault("local", ["local"])
        transport = self.network.transport(name, address=name)
        url = self.file(name, "journal")
        return Node.open(url, replica_id=name, peers=peers, transport=transport, settings=QUICK, **options)

    def journal(self, name: str, **options) -> Journal:
        return Journal.open(self.file(name, "journal"), keys=self.file(name, "keys"), **options)

    def file(self, name: str, part: str) -> Path:
        (self.folder / name / part).mkdir(parents=True, exist_ok=True)
        return self.folder / name / part / f"{part}.db"

    def back_up(self, part: str) -> None:
        copytree(self.folder / part, self.folder / "backup" / part)

    def restore(self, part: str) -> None:
        rmtree(self.folder / part)
        (self.folder / "backup" / part).rename(self.folder / part)


def people(node: Node):
    return node.journal.replicated_event_stream("people", Happened, replica_id=node.replica_id, follows="observed")


async def emails(node: Node, count: int) -> list[str]:
    """Wait for a number of events, and return their emails, sorted."""
    return sorted(await people(node).live_query().take(count).map(lambda event: event.email).run_collect())


async def secret_of(subject: str, journal: Journal) -> bytes:
    shared = journal.shared_keys
    [secret] = (await shared.held(shared.ledger.keys_of(person_of(subject)))).values()
    return secret


async def has_forgotten(node: Node) -> None:
    """Wait until the node has begun to forget by itself, and then until it is done."""
    await node.journal.event_stream(STREAM_ID, KeysDestroyed).live_query().run_first()
    await node.journal.shared_keys.catch_up()


async def agree(*nodes: Node) -> None:
    for node in nodes:
        await node.wait_until_held(len(nodes), PATIENCE)
    for node in nodes:
        if node.journal.shared_keys is not None:
            await node.journal.shared_keys.catch_up()


async def envelopes(journal: Journal) -> list[bytes]:
    pages = KeyStream(journal.store, int).pages(0)
    return [event.envelope async for events, _ in pages for event in events if isinstance(event, KeysSent)]


def _files(folder: Path, pattern: str) -> list[Path]:
    return list(folder.rglob(pattern))


async def can_be_recovered(secret: bytes, folder: Path) -> bool:
    """Search all closed files for a secret, and try every stored key on every envelope of every journal."""
    if any(secret in path.read_bytes() for path in _files(folder, "*.db*")):
        return True
    keys, sent = set(), set()
    for path in _files(folder, "keys.db"):
        with closing(apsw.Connection(str(path))) as connection:
            keys.update(key for (key,) in connection.execute("SELECT secret FROM key WHERE secret NOT NULL"))
    for path in _files(folder, "journal.db"):
        async with Journal.open(path, read_only=True) as journal:
            sent.update(await envelopes(journal))
    assert sent
    return any(secret in secrets_in(envelope, key) for envelope in sent for key in keys)
