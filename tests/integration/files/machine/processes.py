"""Hubs and devices with files, each in a process that can be killed. The benchmarks use them too."""

import asyncio
import logging
import traceback
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Self

from replication import Node
from replication.records import Collection, File, Records
from replication.spaces import Hub
from tests.helpers.ports import reserved_port
from tests.integration.forkserver import FORKING
from tests.integration.releases.driver import PATIENCE_SECONDS, CommandError

SPACE = "acme"


@dataclass
class Job:
    photos: list[File] = field(default_factory=list)
    cover: File | None = None


@dataclass
class Device:
    node: Node
    jobs: Collection[Job]


class Process:
    """Enters an async context manager in another process, and calls functions there with what it yields."""

    def __init__(self, log: Path, opening: Callable) -> None:
        self.name = log.stem
        self._log, self._opening = log, opening
        self._process = None

    def start(self, **options: Any) -> Self:
        """Start it, with further options for this run."""
        self._pipe, far = FORKING.Pipe()
        opening = partial(self._opening, **options)
        self._process = FORKING.Process(target=_serve, args=(self._log, opening, far), daemon=True)
        with far:
            self._process.start()
        self._answer()
        return self

    def call(self, function: Callable, *arguments: Any) -> Any:
        """Return the result of an async function of a module, or raise `CommandError`."""
        self._pipe.send((function, arguments))
        return self._answer()

    def stop(self) -> None:
        self._pipe.send(None)
        self._process.join(PATIENCE_SECONDS)
        assert self._process.exitcode == 0, f"{self.name} did not stop cleanly"
        self.kill()

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.join()
            self._pipe.close()
            self._process = None

    def _answer(self) -> Any:
        if not self._pipe.poll(2 * PATIENCE_SECONDS):
            raise TimeoutError(f"{self.name} does not answer")
        result, error = self._pipe.recv()
        if error:
            raise CommandError(f"at {self.name}: {error}")
        return result


def _serve(log: Path, opening: Callable, pipe: Connection) -> None:
    async def serve() -> None:
        async with opening() as opened:
            pipe.send((None, ""))
            while request := await asyncio.to_thread(pipe.recv):
                function, arguments = request
                try:
                    pipe.send((await function(opened, *arguments), ""))
                except Exception:  # the caller decides whether it is a fault
                    pipe.send((None, traceback.format_exc()))

    logging.basicConfig(filename=log, format="%(asctime)s %(levelname)s %(message)s")
    asyncio.run(serve())


class Site:
    """A running hub with one space, and its devices. Each process logs to `NAME.log` in the folder."""

    def __init__(self, folder: Path, stack: ExitStack, **options: Any) -> None:
        self.folder, self._stack = folder, stack
        self.address = f"127.0.0.1:{stack.enter_context(reserved_port())}"
        self.hub = self.process("hub", partial(Hub.open, folder / "hub", listen=self.address, **options)).start()
        self.hub.call(_add_space)

    def device(self, name: str, **options: Any) -> Process:
        """Admit a device, and return it unstarted. With `start(peers=[])` it is offline."""
        usual = {"replica_id": name, "secret": self.hub.call(_add_device, name), "peers": [self.address]}
        return self.process(name, partial(_device, self.folder / f"{name}.db", **usual | options))

    def process(self, name: str, opening: Callable) -> Process:
        process = Process(self.folder / f"{name}.log", opening)
        self._stack.callback(process.kill)
        return process

    def files_of(self, process: Process) -> Path:
        """Return the folder with the files of the hub or a device."""
        [journal] = self.folder.glob("hub/spaces/*/journal.db" if process is self.hub else f"{process.name}.db")
        return Path(f"{journal}-files")

    def arrived_bytes(self, file: File) -> int:
        """Return how much of a file the hub has."""
        path = self.files_of(self.hub) / file.id
        try:
            return path.with_suffix(".part").stat().st_size
        except FileNotFoundError:
            return file.size if path.exists() else 0


@contextmanager
def site_in(folder: Path, **options: Any) -> Iterator[Site]:
    """Yield a site, and then kill its processes. The options are for `Hub.open`."""
    with ExitStack() as stack:
        yield Site(folder, stack, **options)


async def sync(device: Device) -> None:
    await device.node.sync(PATIENCE_SECONDS)


@asynccontextmanager
async def _device(journal: Path, **options: Any) -> AsyncIterator[Device]:
    async with Node.open(journal, cluster=SPACE, **options) as node, Records.open(node, f"{journal}.index") as records:
        yield Device(node, await records.collection("jobs", Job))


async def _add_space(hub: Hub) -> None:
    await hub.registry.add_space(SPACE)


async def _add_device(hub: Hub, name: str) -> str:
    return await hub.registry.add_device(SPACE, name)
