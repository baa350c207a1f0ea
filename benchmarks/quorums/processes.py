"""The processes of one system: its servers, and the workers that run callers."""

import asyncio
import multiprocessing
import os
import shutil
import subprocess
import sys
import time
import traceback
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from importlib.util import find_spec
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, ClassVar

from benchmarks.quorums.callers import PATIENCE_SECONDS, Callers
from tests.helpers.ports import reserved_port


class Worker:
    """A process with callers. Calling it with a name and arguments awaits that method of theirs."""

    def __init__(self, exits: ExitStack, kind: type[Callers]) -> None:
        context = multiprocessing.get_context("spawn")
        self._pipe, theirs = context.Pipe()
        process = context.Process(target=_serve, args=(theirs, kind), daemon=True)
        process.start()
        theirs.close()
        exits.callback(self._pipe.close)
        exits.callback(process.join)
        exits.callback(process.kill)
        self._reply()

    def __call__(self, *request: object) -> Any:
        self._pipe.send(request)
        return self._reply()

    def _reply(self) -> Any:
        if not self._pipe.poll(2 * PATIENCE_SECONDS):
            raise TimeoutError("a worker does not answer")
        result, error = self._pipe.recv()
        if error:
            raise RuntimeError(f"a worker has failed:\n{error}")
        return result


def _serve(pipe: Connection, kind: type[Callers]) -> None:
    async def serve() -> None:
        callers = kind()
        async with callers.exits:
            pipe.send((None, ""))
            while True:
                name, *arguments = await asyncio.to_thread(pipe.recv)
                try:
                    pipe.send((await getattr(callers, name)(*arguments), ""))
                except Exception:
                    pipe.send((None, traceback.format_exc()))

    with suppress(EOFError, KeyboardInterrupt):
        asyncio.run(serve())


class Cluster:
    """Three servers, and a worker that is connected with their leader. A newcomer is the fourth server.

    Attributes:
        name: the system, in tables.
        callers: the class of its callers.
        program: its server, which is looked for in PATH and beside Python.
        module: its client.
    """

    name: ClassVar[str]
    callers: ClassVar[type[Callers]]
    program: ClassVar[str]
    module: ClassVar[str]

    def __init__(self, exits: ExitStack, folder: Path) -> None:
        self.exits, self.folder = exits, folder
        self.ports = [exits.enter_context(reserved_port()) for _ in range(4)]
        self.peer_ports = [exits.enter_context(reserved_port()) for _ in range(4)]
        self.worker = self.start()

    @classmethod
    def version(cls) -> str:
        """Return the version that the server reports; empty if it or its client is not installed."""
        if not (path := _path_of(cls.program)) or not find_spec(cls.module):
            return ""
        return subprocess.run([path, "--version"], capture_output=True, text=True, check=True).stdout.splitlines()[0]

    def start(self) -> Worker:
        """Start three servers, and return the worker once they accept writes."""
        for number in range(3):
            self.start_server(number)
        worker = Worker(self.exits, self.callers)
        worker("open", self.ports[:3])
        return worker

    def start_server(self, number: int) -> None:
        settings = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
        command = [_path_of(self.program), *map(str, self.arguments(number))]
        with (self.folder / f"{number}.log").open("w") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.folder, env=settings)
        self.exits.callback(process.wait)
        self.exits.callback(process.kill)

    def arguments(self, number: int) -> Sequence[object]:
        """Return the arguments of a server."""
        raise NotImplementedError

    def settle(self) -> None:
        """Let the work that follows a measurement end, so that it does not slow down the next system."""
        time.sleep(0.05)

    def expect_newcomer(self) -> None:
        """Do what precedes the start of a fourth server, and is not timed."""

    def add_newcomer(self, last_key: str) -> None:
        """Start a fourth server, and return when it has all keys."""
        self.start_server(3)
        self.worker("await_newcomer", self.ports[3], last_key)


def _path_of(program: str) -> str | None:
    return shutil.which(program, path=os.pathsep.join([os.environ.get("PATH", ""), str(Path(sys.executable).parent)]))
