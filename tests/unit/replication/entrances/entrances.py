"""Each way in which a program can write an event to a plain stream. A new one needs a row in `ENTRANCES`."""

import io
import json
import sqlite3
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import asdict, dataclass, field
from enum import Enum, auto
from functools import partial
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import anyio
import httpx2
import pytest

from calliope import Journal, Query, UntypedEvent, event
from calliope.domain import Decider, Decisions, Outbox, Repository
from calliope.event_log import Columns, import_rows, read_json_lines
from calliope.event_log.restoring import restored_row
from calliope.personal import Personal
from calliope.synchronous import SyncJournal
from replication import Node
from replication.asgi import SharedNode
from replication.transports.memory import MemoryNetwork
from tests.unit.replication.http_api.http_nodes import api_of

TOKEN = "t" * 32


class Class(Enum):
    FIRST = auto()


@event("entrances.Opened")
@dataclass(frozen=True)
class Opened:
    """Prepares a stream, or fills a commit. The rules ignore it."""


@event("entrances.Sold")
@dataclass(frozen=True)
class Sold:
    seats: int


@event("entrances.Joined")
@dataclass(frozen=True)
class Joined:
    member: str
    email: Annotated[str | None, Personal("member")]


@event("entrances.Upgraded")
@dataclass(frozen=True)
class Upgraded:
    to: Class


Event = Opened | Sold | Joined | Upgraded

ECHO = Decider(0, lambda command, _: command, lambda count, _: count + 1)
"""Each command is its own event."""


def plain(event: Any) -> UntypedEvent:
    return (
        event if isinstance(event, UntypedEvent) else UntypedEvent(f"entrances.{type(event).__name__}", asdict(event))
    )


def type_of(event: Any) -> Any:
    return UntypedEvent if isinstance(event, UntypedEvent) else Event


@dataclass
class Site:
    """The node "berlin", which listens and has declared the plain streams `local-…`, and a program at that node.

    Attributes:
        journal: the program's journal.
        client: the program's further object, such as a client of the HTTP API.
        options: for the program's repositories.
    """

    folder: Path
    keys: Path | None
    peers: list[str]
    journal: Journal = field(init=False)
    client: Any = field(init=False)
    options: dict[str, Any] = field(default_factory=dict)

    @property
    def file(self) -> Path:
        return self.folder / "berlin.db"

    def node_options(self, network: MemoryNetwork) -> dict[str, Any]:
        transport = network.transport("berlin", address="berlin")
        return {
            "replica_id": "berlin",
            "transport": transport,
            "local": ["local-"],
            "keys": self.keys,
            "peers": self.peers,
        }


# Where the program runs.


@asynccontextmanager
async def at_the_node(site: Site) -> AsyncIterator[Node]:
    async with MemoryNetwork() as network, Node.open(site.file, **site.node_options(network)) as node:
        site.journal = node.journal
        yield node


@asynccontextmanager
async def in_a_worker(site: Site) -> AsyncIterator[None]:
    async with at_the_node(site), Journal.open(site.file, keys=site.keys) as site.journal:
        yield


@asynccontextmanager
async def in_a_thread(site: Site) -> AsyncIterator[None]:
    async with at_the_node(site):
        site.client = SyncJournal.open(site.file, keys=site.keys)
        try:
            yield
        finally:
            await anyio.to_thread.run_sync(site.client.close)


@asynccontextmanager
async def in_a_client(site: Site) -> AsyncIterator[None]:
    async with (
        at_the_node(site) as node,
        api_of(node) as api,
        httpx2.AsyncClient(base_url=str(api.client.make_url("")), trust_env=False) as site.client,
    ):
        yield


@asynccontextmanager
async def at_a_shared_node(site: Site) -> AsyncIterator[None]:
    async with AsyncExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        patch.setattr(tempfile, "tempdir", stack.enter_context(tempfile.TemporaryDirectory()))  # for a short socket
        network = await stack.enter_async_context(MemoryNetwork())
        shared = SharedNode(site.file, token=TOKEN.encode(), **site.node_options(network))
        await stack.enter_async_context(shared.running())
        await shared.confirmed()  # waits for the node
        site.journal = await stack.enter_async_context(Journal.open(site.file, keys=site.keys))
        headers = {"Authorization": f"Bearer {TOKEN}"}
        client = httpx2.AsyncClient(transport=httpx2.ASGITransport(shared), base_url="http://berlin", headers=headers)
        site.client = await stack.enter_async_context(client)
        yield


# How it writes. Each function returns when the event is stored, or raises the refusal.


async def persist(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    await site.journal.event_stream(stream_id, type_of(event)).persist(event, event_id=event_id)


async def persist_unless(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    seen = await site.journal.read(Query(types=Opened))
    await site.journal.event_stream(stream_id, type_of(event)).persist(event, event_id=event_id, unless=seen.changed)


async def persist_all(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    await site.journal.persist_all(
        site.journal.event_stream("local-other", Opened).change(Opened(), event_id=event_id),
        site.journal.event_stream(stream_id, type_of(event)).change(event, event_id=event_id),
    )


async def execute(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    await Repository(site.journal, ECHO, type_of(event), **site.options).execute(stream_id, event, command_id=event_id)


async def execute_in_a_crowd(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    repository = Repository(site.journal, ECHO, type_of(event), **site.options)

    async def other(number: int) -> None:
        command = plain(Opened()) if isinstance(event, UntypedEvent) else Opened()
        with suppress(Exception):  # only the outcome of the event counts
            await repository.execute(stream_id, command, command_id=event_id and f"{event_id}-{number}")

    refusal = None
    async with anyio.create_task_group() as tasks:
        for number in range(4):
            tasks.start_soon(other, number)
        await anyio.lowlevel.checkpoint()  # the first has the aggregate now, and the others wait for one commit
        try:
            await repository.execute(stream_id, event, command_id=event_id)
        except Exception as error:  # it must not cancel the others
            refusal = error
    if refusal is not None:
        raise refusal


def _decision(stream_id: str) -> dict[str, Any]:
    return {"reads": lambda _: Query(types=Opened), "stream": lambda _: stream_id}


async def decide(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    await Decisions(site.journal, ECHO, type_of(event), **_decision(stream_id)).execute(event, command_id=event_id)


async def add_and_relay(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    outbox, database = Outbox(type_of(event), keys=site.keys), site.folder / "application.db"
    with closing(sqlite3.connect(database)) as connection, connection:
        outbox.create_table(connection)
        outbox.add(connection, stream_id, event, event_id=event_id)
    await outbox.relay(site.journal, database).catch_up()


async def import_log(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    data = plain(event)
    if event_id is None:
        line = json.dumps({"stream": stream_id, "type": data.type, **data.data})
        rows = read_json_lines(io.BytesIO(line.encode()), Columns("stream", "type"))
    else:  # only an exact export has ids
        rows = [restored_row(1, stream_id, data, event_id=event_id, timestamp=1, tags=(), metadata={})]
    await import_rows(site.journal, rows)


async def post(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    body = {"type": plain(event).type, "data": plain(event).data, "event_id": event_id}
    if (response := await site.client.post(f"/streams/{stream_id}/events", json=body)).is_error:
        raise ValueError(response.json()["error"])


async def persist_sync(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    stream = site.client.event_stream(stream_id, type_of(event))
    await anyio.to_thread.run_sync(partial(stream.persist, event, event_id=event_id))


async def execute_sync(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    repository = site.client.repository(ECHO, type_of(event), **site.options)
    await anyio.to_thread.run_sync(partial(repository.execute, stream_id, event, command_id=event_id))


async def decide_sync(site: Site, stream_id: str, event: Any, event_id: str | None) -> None:
    decisions = site.client.decisions(ECHO, type_of(event), **_decision(stream_id))
    await anyio.to_thread.run_sync(partial(decisions.execute, event, command_id=event_id))


class Entrance(NamedTuple):
    """One way to write.

    Attributes:
        opened: starts the node and the program.
        write: takes the site, a stream id, an event, and an id or None.
        traits: what a rule may need: it takes "objects" or "commands", has a "home", or is a "relay".
        loops: aiohttp runs only on asyncio.
    """

    opened: Callable[[Site], AbstractAsyncContextManager[object]]
    write: Callable[[Site, str, Any, str | None], Awaitable[None]]
    traits: str = ""
    loops: tuple[str, ...] = ("asyncio", "trio")


ENTRANCES = {
    "persist": Entrance(at_the_node, persist, "objects"),
    "persist with a condition": Entrance(at_the_node, persist_unless, "objects"),
    "persist_all": Entrance(at_the_node, persist_all, "objects"),
    "a repository": Entrance(at_the_node, execute, "objects commands home"),
    "a shared commit": Entrance(at_the_node, execute_in_a_crowd, "objects commands home"),
    "a decision": Entrance(at_the_node, decide, "objects commands"),
    "an outbox": Entrance(at_the_node, add_and_relay, "objects relay"),
    "an import": Entrance(at_the_node, import_log),
    "HTTP": Entrance(in_a_client, post, loops=("asyncio",)),
    "persist of SyncJournal": Entrance(in_a_thread, persist_sync, "objects"),
    "a repository of SyncJournal": Entrance(in_a_thread, execute_sync, "objects commands home"),
    "a decision of SyncJournal": Entrance(in_a_thread, decide_sync, "objects commands"),
    "HTTP of SharedNode": Entrance(at_a_shared_node, post, loops=("asyncio",)),
    "a repository beside SharedNode": Entrance(at_a_shared_node, execute, "objects commands home", ("asyncio",)),
    "persist in a worker": Entrance(in_a_worker, persist, "objects"),
    "a repository in a worker": Entrance(in_a_worker, execute, "objects commands home"),
}
