"""A hub and the operator's commands as processes that can be killed, and the proxy in front of the hubs."""

import asyncio
import itertools
import logging
import os
import sys
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path

from crdts import GCounter, LWWRegister, VersionVector
from replication import Node
from replication import node as node_module
from replication.keys.machinery import KeyMachinery
from replication.spaces import Hub, Registry, open_spaces
from tests.helpers.waiting import until
from tests.integration.forkserver import FORKING
from tests.integration.spaces.hubs import PATIENCE, QUICK, add, hub_in, items

SETTINGS = replace(QUICK, suspect_after_seconds=0.9)

KILLED = 9

KEPT_BYTES = 2**19
"""How much of its log a replica keeps in any case."""

SHORT_LOG_MACHINERY = partial(KeyMachinery, log_kept_bytes=KEPT_BYTES)


@dataclass(frozen=True)
class Noted:
    item: str


def _notes(node: Node):
    return node.journal.replicated_event_stream("notes", Noted, replica_id=node.replica_id, follows="journal")


async def write(node: Node, item: str) -> None:
    """Write an event, a count and an element. The element is last, so a replica that shows it has all three."""
    await _notes(node).persist(Noted(item))
    await node.replicator.update("count", GCounter, lambda count: count.increment())
    await add(node, item)


async def edit_much(node: Node) -> None:
    """Overwrite one value with three times as many bytes as a log keeps."""
    for _ in range(24):
        await node.replicator.update("plan", LWWRegister, lambda plan: plan.assign(bytes(KEPT_BYTES // 8)))


async def log_bytes(node: Node) -> int:
    """Return the size of the log after a checkpoint."""
    await node.replicator.checkpoint()
    page = await node.journal.store.read_log(have=VersionVector(), after=0, bytes_max=2**30)
    return sum(len(entry.body) for entry in page.entries)


async def content(node: Node) -> tuple[set[str], int, list[str]]:
    """Return the elements, the count and the events, without asking another replica."""
    elements, count = await items(node), (await node.replicator.get("count", GCounter)).value
    return elements, count, sorted([each.item async for each in _notes(node).query()])


class HubProcess:
    """A hub whose spaces close as soon as their devices are idle. Its log is `hub.log` in its folder."""

    def __init__(self, folder: Path, **options) -> None:
        self.folder, self.port, self._options = folder, 0, options
        self._process = None
        folder.mkdir()

    def registry(self) -> Registry:
        return Registry.open(self.folder / "hub")

    async def start(self) -> None:
        if self._process is None:
            self._pipe, theirs = FORKING.Pipe()
            self._process = FORKING.Process(target=_serve, args=(self.folder, self._options, theirs), daemon=True)
            with theirs:
                self._process.start()
            self.port = await self._answer()

    async def ask(self, what: str, space: str, *arguments):
        self._pipe.send((what, space, *arguments))
        return await self._answer()

    async def stop(self) -> None:
        if self._process is not None:
            self.port = 0
            self._pipe.send(None)
            await until(lambda: not self._process.is_alive())
            assert self._process.exitcode == 0
            self.kill()

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.join(PATIENCE)
            self._pipe.close()
            self._process, self.port = None, 0

    async def run_killed(self, rename_count: int, command) -> bool:
        """Call a function with the registry, and kill it before one of its renames. Return whether it got there."""
        process = FORKING.Process(target=_command, args=(self.folder, rename_count, command), daemon=True)
        process.start()
        try:
            await until(lambda: not process.is_alive())
        finally:
            process.kill()
        assert process.exitcode in (0, KILLED)
        return process.exitcode == KILLED

    async def _answer(self):
        await until(self._pipe.poll)
        return self._pipe.recv()


def _serve(folder: Path, options: dict, pipe: Connection) -> None:
    async def serve() -> None:
        async with hub_in(folder, idle_seconds=0.1, settings=SETTINGS, **options) as hub:
            pipe.send(int(hub.address.rpartition(":")[2]))
            while request := await asyncio.to_thread(pipe.recv):
                pipe.send(await _answer_to(hub, *request))

    logging.basicConfig(filename=folder / "hub.log", format="%(asctime)s %(levelname)s %(message)s")
    open_spaces.AWAKE_MAX, open_spaces.LOOK_SECONDS = 0, 0.05
    node_module.KeyMachinery = SHORT_LOG_MACHINERY
    asyncio.run(serve())


async def _answer_to(hub: Hub, what: str, space: str, *arguments):
    if what == "is open":
        return space in hub.open_spaces
    async with hub.space(space) as opened:
        if what == "held":
            return opened.node.held
        return await {"write": write, "content": content, "log bytes": log_bytes}[what](opened.node, *arguments)


def _command(folder: Path, rename_count: int, command) -> None:
    def kill_if_due(event: str, values: tuple) -> None:
        if event == "os.rename" and ".pyc" not in str(values[0]) and next(renames) == rename_count:
            os._exit(KILLED)

    async def run() -> None:
        async with Registry.open(folder / "hub") as registry:
            await command(registry)

    renames = itertools.count(1)
    sys.addaudithook(kill_if_due)
    asyncio.run(run())


class Route:
    """The address of a space. It leads each new connection to `hub`."""

    def __init__(self, hub: HubProcess) -> None:
        self.hub = hub
        self._tasks: set[asyncio.Task] = set()

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._forward, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_) -> None:
        self._server.close()
        await until(lambda: all(task.done() for task in self._tasks))

    async def _forward(self, reader, writer) -> None:
        self._tasks.add(asyncio.current_task())
        with suppress(OSError):
            if self.hub.port:
                from_hub, to_hub = await asyncio.open_connection("127.0.0.1", self.hub.port)
                await asyncio.gather(_pump(reader, to_hub), _pump(from_hub, writer))
        writer.close()


async def _pump(reader, writer) -> None:
    with suppress(OSError):
        while data := await reader.read(2**16):
            writer.write(data)
            await writer.drain()
    writer.close()
