"""A row of `table.py`, and the means to freeze its worker with SIGSTOP, as a paused container is frozen."""

import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import anyio
import psutil
import pytest

from tests.helpers.forking import ROOT
from tests.helpers.waiting import until
from tests.integration.reaching.places import sql


@dataclass(frozen=True)
class Place:
    """What two workers share: the URL of a new database or journal, and a folder."""

    url: str
    folder: Path

    def note(self, words: str) -> None:
        """Record an effect outside the journal, such as a mail."""
        with (self.folder / "effects").open("a") as file:
            print(words, file=file)

    def effects(self) -> list[str]:
        file = self.folder / "effects"
        return file.read_text().splitlines() if file.exists() else []


Holder = Callable[[Place], Awaitable[None]]
"""The program of the worker that is frozen. It must end without an error after it was thawed."""


@dataclass(frozen=True)
class Row:
    """Something that a worker can hold.

    Attributes:
        name: what it holds.
        store: "postgres", "sqlite" or "nats".
        holder: takes it, in another process.
        check: plays the other workers and the operator.
        is_in_ci: whether CI runs the row.
    """

    name: str
    store: str
    holder: Holder
    check: Callable[[Trial], Awaitable[None]]
    is_in_ci: bool


@cache
def freeze() -> None:
    """Freeze this process, at the first call only."""
    os.kill(os.getpid(), signal.SIGSTOP)


class Worker:
    """The process of a holder."""

    def __init__(self, process: subprocess.Popen) -> None:
        self.process = process

    async def is_frozen(self) -> None:
        """Wait until it has frozen."""
        status = psutil.Process(self.process.pid).status
        await until(lambda: self.process.poll() is not None or status() == psutil.STATUS_STOPPED)
        assert self.process.returncode is None, "the worker has ended before it froze"

    async def freeze(self) -> None:
        self.process.send_signal(signal.SIGSTOP)
        await self.is_frozen()

    def thaw(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    async def finish(self) -> None:
        """Thaw it, and wait until its program has ended without an error."""
        self.thaw()
        await until(lambda: self.process.poll() is not None)
        assert self.process.returncode == 0


class Trial:
    """One run of a row."""

    def __init__(self, row: Row, place: Place, log: pytest.LogCaptureFixture) -> None:
        self.place, self.url, self._row, self._log = place, place.url, row, log

    @contextmanager
    def worker(self) -> Iterator[Worker]:
        """Start the row's holder. Kill it after the block."""
        program = [sys.executable, "-m", "tests.integration.freezes.worker"]
        with subprocess.Popen([*program, self._row.name, self.url, self.place.folder], cwd=ROOT) as process:
            try:
                yield Worker(process)
            finally:
                process.kill()

    @asynccontextmanager
    async def frozen(self) -> AsyncIterator[Worker]:
        """Start a holder that calls `freeze`, and wait for that."""
        with self.worker() as worker:
            await worker.is_frozen()
            yield worker

    def warnings(self) -> list[str]:
        return [record.getMessage() for record in self._log.get_records("call") if record.levelname != "INFO"]

    def sessions(self, condition: str) -> list[int]:
        """Return the process ids of the sessions of this database that meet a condition."""
        query = f"SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND {condition} ORDER BY pid"
        return [pid for (pid,) in sql(self.url, query)]


@asynccontextmanager
async def waiting_for(call: Callable[[], Awaitable[object]]) -> AsyncIterator[anyio.Event]:
    """Run a call beside a block, and wait for its end afterwards. The event says whether it has returned."""
    has_returned = anyio.Event()

    async def run() -> None:
        await call()
        has_returned.set()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(run)
        yield has_returned


async def is_set_within(event: anyio.Event, seconds: float) -> bool:
    """Wait for an event. The seconds are counted in short sleeps, so they get longer on a busy machine."""
    for _ in range(round(seconds * 100)):
        if event.is_set():
            break
        await anyio.sleep(0.01)
    return event.is_set()
