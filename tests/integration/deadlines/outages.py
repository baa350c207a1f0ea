"""Runs the rows of `table.py` together in one outage, and notes which calls return while it lasts.

Each row has objects of its own. The outage begins when all rows are ready, and ends when all their calls have returned.
If a call does not return, a thread ends the outage after `PATIENCE_SECONDS`: the call may block the event loop.
"""

import asyncio
import secrets
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import anyio

from calliope import Journal, StorageError
from calliope.personal.key_cache import CHECK_SECONDS
from calliope.runtime.which_loop import in_trio
from replication import Node, Settings
from replication.transports.protocol import Transport

PATIENCE_SECONDS = 60.0

NO_TIMEOUTS = "timeout=600"
"""For a URL, so that no limit of the store ends a call within the patience."""

DEADLINE_SECONDS = 0.3


@dataclass(frozen=True)
class Row:
    """A call, and the roles ("journal", "keys") whose outage keeps it from completing."""

    name: str
    roles: list[str]
    run: Callable[[Trial], Awaitable[None]]
    needs_asyncio: bool = False
    has_deadline: bool = True


@dataclass(frozen=True)
class Outage:
    """A store that fails.

    Attributes:
        role: "journal" or "keys".
        place: returns a new journal or key store for a name, as `Journal.open` takes it.
        lasting: keeps the store away during a block.
        lead_seconds: how long it lasts before the calls begin, so that background work is waiting for the store too.
    """

    role: str
    place: Callable[[str], Any]
    lasting: Callable[[], AbstractContextManager[object]]
    lead_seconds: float = CHECK_SECONDS


class Trial:
    """One row with one kind of deadline."""

    def __init__(self, row: Row, kind: str, outage: Outage, folder: Path, course: _Course) -> None:
        self.title, self.row, self.mistake = f"{row.name}, under {kind}", row, ""
        self.is_ready, self.has_returned = anyio.Event(), anyio.Event()
        self._kind, self._course = kind, course
        name = f"test_{secrets.token_hex(6)}"
        self.file = folder / f"{name}.db"
        self.keys = outage.place(name) if outage.role == "keys" else None
        self._url = outage.place(name) if outage.role == "journal" else folder / f"{name}-journal.db"
        self._durability = "full" if outage.role == "journal" else "relaxed"  # stopping a server is like a crash

    def journal(self) -> Journal:
        return Journal.open(self._url, keys=self.keys, durability=self._durability)

    def node(self, transport: Transport | None = None, settings: Settings | None = None) -> Node:
        options: dict[str, Any] = {"transport": transport, "settings": settings, "durability": self._durability}
        return Node.open(self._url, replica_id="a", keys=self.keys, **options)

    async def outage(self) -> None:
        """Wait for the outage, and then start the time of the enclosing `deadline`."""
        self.is_ready.set()
        await self._course.has_begun.wait()
        self._start_time()

    @asynccontextmanager
    async def deadline(self) -> AsyncIterator[None]:
        """Cancel the block soon after its call of `outage`. Then wait for the end of the outage."""
        with suppress(TimeoutError, StorageError):  # a store that is down may refuse at once
            if self._kind == "asyncio.timeout":
                async with asyncio.timeout(None) as limit:
                    self._start_time = lambda: limit.reschedule(anyio.current_time() + DEADLINE_SECONDS)
                    yield
            else:
                with anyio.fail_after(None) as scope:
                    self._start_time = lambda: setattr(scope, "deadline", anyio.current_time() + DEADLINE_SECONDS)
                    yield
            self.mistake = "did not need the store"
        await self._end()

    @asynccontextmanager
    async def without_deadline(self) -> AsyncIterator[None]:
        """Expect the block to end by itself after its call of `outage`. Then wait for the end of the outage."""
        self._start_time = lambda: None
        yield
        await self._end()

    async def _end(self) -> None:
        if self._course.is_over or not self._course.has_begun.is_set():
            self.mistake = "did not return during the outage"
        self.has_returned.set()
        await self._course.has_ended.wait()

    async def cancelled(self, call: Callable[[], Awaitable[object]]) -> None:
        """Make a call with a deadline during the outage. Return after the outage."""
        async with self.deadline():
            await self.outage()
            await call()


class _Course:
    def __init__(self) -> None:
        self.has_begun, self.has_ended = anyio.Event(), anyio.Event()
        self.is_over = False


async def mistakes_in(outage: Outage, rows: Iterable[Row], folder: Path) -> dict[str, str]:
    """Run the rows that the outage affects; return what went wrong, by row. Their own assertions are raised."""
    kinds = ["an anyio scope"] if in_trio() else ["an anyio scope", "asyncio.timeout"]
    rows = [row for row in rows if outage.role in row.roles and not (row.needs_asyncio and in_trio())]
    course, all_returned = _Course(), threading.Event()
    trials = [
        Trial(row, kind, outage, folder, course)
        for row in rows
        for kind in (kinds if row.has_deadline else ["no deadline"])
    ]
    assert trials

    def end(lasting: ExitStack) -> None:
        all_returned.wait(PATIENCE_SECONDS)
        course.is_over = True
        lasting.close()

    async with anyio.create_task_group() as tasks:
        for trial in trials:
            tasks.start_soon(trial.row.run, trial, name=trial.title)
            await trial.is_ready.wait()
        lasting = ExitStack()
        lasting.enter_context(outage.lasting())
        ending = threading.Thread(target=end, args=[lasting])
        ending.start()
        try:
            await anyio.sleep(outage.lead_seconds)
            course.has_begun.set()
            for trial in trials:
                await trial.has_returned.wait()
        finally:
            all_returned.set()
            ending.join()
        course.has_ended.set()
    return {trial.title: trial.mistake for trial in trials if trial.mistake}
