"""`RemoteReplica`: the main process's handle on a replica process. It starts, asks, kills and restarts it."""

import json
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE
from typing import Any, BinaryIO

import anyio
from anyio.abc import Process, TaskGroup
from anyio.streams.buffered import BufferedByteReceiveStream

from examples.demo.replica_process import LINE_BYTES_MAX

ROOT = Path(__file__).parents[2]

STOPPING_SECONDS = 20.0
"""How long a replica may take to close its node."""


class ReplicaGoneError(Exception):
    """The process ended before it answered. The command may have been executed or not."""


class CommandFailedError(Exception):
    """The replica could not execute a command.

    Attributes:
        acknowledged: the replicas that answered, if a quorum was not reached; otherwise None.
    """

    def __init__(self, message: str, acknowledged: Sequence[str] | None) -> None:
        super().__init__(message)
        self.acknowledged = acknowledged


class _Call:
    """A command that waits for its answer. The answer is None if the process ended first."""

    def __init__(self) -> None:
        self.answered = anyio.Event()
        self.answer: dict[str, Any] | None = None

    def end(self, answer: dict[str, Any] | None) -> None:
        self.answer = answer
        self.answered.set()


class RemoteReplica:
    """A replica in a separate process.

    Args:
        replica_id: the id of the replica.
        folder: where to store its standard error.
        journal: the URL of its journal.
        cluster: the name of the cluster.
        on_news: called when the replica reports its status, and when it ends.

    Attributes:
        state: "up", "severed", "killed" or "down".
        journal: the URL of its journal.
        address: the address on which it listens.
        status: its last reported status.
        conflicts: the concurrent events that it has reported.
    """

    def __init__(self, replica_id: str, folder: Path, journal: str, cluster: str, on_news: Callable[[], None]) -> None:
        self.replica_id = replica_id
        self.state = "down"
        self.address = ""
        self.status: dict[str, Any] = {"connected": [], "entries": 0, "values": {}, "versions": {}}
        self.conflicts: list[dict[str, Any]] = []
        self.journal = journal
        self._errors = folder / f"{replica_id}.err"
        self._cluster = cluster
        self._on_news = on_news
        self._process: Process | None = None
        self._over = anyio.Event()
        self._ready = _Call()
        self._calls: dict[int, _Call] = {}
        self._last_number = 0
        self._is_severed = False

    async def start(self, tasks: TaskGroup, listen: str = "127.0.0.1:0", peers: Sequence[str] = ()) -> None:
        """Start the process and wait until its node is open. A network that was cut stays cut.

        Raises:
            ReplicaGoneError: the node could not be opened; the error gives the reason.
        """
        self._ready, self._over = _Call(), anyio.Event()
        self.status = {**self.status, "connected": []}
        command = [sys.executable, "-m", "examples.demo.replica_process", self.journal, self.replica_id]
        command += [self._cluster, "--listen", listen, *[f"--peer={peer}" for peer in peers]]
        command += ["--severed"] if self._is_severed else []
        with _appending(self._errors) as errors:
            self._process = await anyio.open_process(
                command, stdin=PIPE, stdout=PIPE, stderr=errors, cwd=ROOT, start_new_session=True
            )
        tasks.start_soon(self._listen, self._process)
        await self._ready.answered.wait()
        if self._ready.answer is None:
            raise ReplicaGoneError(f"{self.replica_id} did not start: {self.last_words()}")
        if "failed" in self._ready.answer:
            raise ReplicaGoneError(f"{self.replica_id} did not start: {self._ready.answer['failed']}")
        self.address = self._ready.answer["ready"]
        self.state = "severed" if self._is_severed else "up"

    async def ask(self, do: str, **arguments: Any) -> Any:
        """Send a command and return the answer.

        Raises:
            CommandFailedError: the replica could not execute the command.
            ReplicaGoneError: the process does not run, or ended before it answered.
        """
        if self._process is None or self._process.stdin is None:
            raise ReplicaGoneError(f"{self.replica_id} is not running")
        self._last_number += 1
        number = self._last_number
        call = self._calls[number] = _Call()
        try:
            await self._process.stdin.send(json.dumps({"number": number, "do": do, **arguments}).encode() + b"\n")
            await call.answered.wait()
        except anyio.BrokenResourceError, anyio.ClosedResourceError:
            pass
        finally:
            del self._calls[number]
        if call.answer is None:
            raise ReplicaGoneError(f"{self.replica_id} ended before it answered {do!r}: {self.last_words()}")
        if "error" in call.answer:
            raise CommandFailedError(call.answer["error"], call.answer.get("acknowledged"))
        return call.answer["result"]

    @property
    def process_id(self) -> int | None:
        """The id of its process, or None if it does not run."""
        return None if self._process is None else self._process.pid

    async def sever(self) -> None:
        """Disconnect the replica from the network."""
        await self.ask("sever")
        self.state, self._is_severed = "severed", True

    async def mend(self) -> None:
        """Connect the replica with the network again."""
        await self.ask("mend")
        self.state, self._is_severed = "up", False

    async def kill(self) -> None:
        """Kill the process with SIGKILL and wait until it has ended."""
        if self._process is not None:
            self._process.kill()
            await self._over.wait()
            self.state = "killed"

    async def stop(self) -> int | None:
        """Let the replica close its node, and kill it if that takes too long.

        Returns:
            The exit code of the process, or None if it did not run.
        """
        process = self._process
        if process is None or process.stdin is None:
            return None
        await process.stdin.aclose()
        with anyio.move_on_after(STOPPING_SECONDS):
            await self._over.wait()
        await self.kill()
        return process.returncode

    def last_words(self) -> str:
        """Return the end of the standard error of the process."""
        text = self._errors.read_text(errors="replace").strip() if self._errors.exists() else ""
        return text[-2000:] or "no output on standard error"

    async def _listen(self, process: Process) -> None:
        """Read the messages of a process. Make sure that it ends when its output closes or this task is cancelled."""
        assert process.stdout is not None
        said = BufferedByteReceiveStream(process.stdout)
        try:
            with suppress(anyio.EndOfStream, anyio.IncompleteRead):
                while True:
                    self._hear(json.loads(await said.receive_until(b"\n", LINE_BYTES_MAX)))
            with anyio.move_on_after(STOPPING_SECONDS):
                await process.wait()
        finally:
            with anyio.CancelScope(shield=True):
                if process.returncode is None:
                    process.kill()
                await process.aclose()
            self._end()

    def _hear(self, message: dict[str, Any]) -> None:
        if "number" in message:
            call = self._calls.get(message["number"])
            if call is not None:
                call.end(message)
            return
        name, value = message["tells"], message["value"]
        if name == "status":
            self.status = value
        elif name == "conflict":
            self.conflicts.append(value)
        else:
            self._ready.end({name: value})
        self._on_news()

    def _end(self) -> None:
        self._process = None
        self.state = "down"
        self.status = {**self.status, "connected": []}
        for call in (self._ready, *self._calls.values()):
            if not call.answered.is_set():
                call.end(None)
        self._over.set()
        self._on_news()


def _appending(file: Path) -> BinaryIO:
    return open(file, "ab")
