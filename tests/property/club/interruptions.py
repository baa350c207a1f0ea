"""Interrupts a simulated process before any of its durable writes, and before any call of a handler.

These places are its *points*. At a chosen point the process is killed, or another process does something. After a kill
every later point fails too, so that no `finally` block can write what a killed process could not.
"""

import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import count
from typing import Any

import pytest
from sqlalchemy import Engine, event
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain import sql_view
from calliope.domain.outbox.table import Table
from calliope.domain.reacting import leader_election
from calliope.domain.views.batch import rebuild_copy
from calliope.domain.views.engines import engine
from calliope.domain.views.switching import purging
from calliope.personal.keyring import Keyring
from calliope.stores.postgres.store import PostgresStore
from calliope.stores.sqlite import SqliteStore
from calliope.stores.sqlite.frozen import FrozenFile

Action = Callable[[], Awaitable[object]]

_STORE_WRITES = ("append", "append_jointly", "save_snapshot", "delete_snapshots", "remove_events", "delete_stream")

WRITES: dict[type, tuple[str, ...]] = {
    SqliteStore: _STORE_WRITES,
    PostgresStore: _STORE_WRITES,
    Keyring: ("add", "destroy"),
    Table: ("begin", "delete", "park"),
    FrozenFile: ("freeze",),
    sql_view.SqlView: ("_erase_deleted",),
}
"""The coroutines that are points. So is each commit that changes a view."""

_running: ContextVar[Process | None] = ContextVar("running", default=None)
_busy: set[str] = set()
_numbers = count()


class Killed(BaseException):
    """Unwinds a killed process. No `except Exception` stops it."""


class Process:
    """A simulated process."""

    def __init__(self) -> None:
        self.name = f"process-{next(_numbers)}"
        self.points_left = math.inf
        self.interruption: Action = self.kill
        self.is_dead = False

    async def kill(self) -> None:
        self.is_dead = True

    async def run(self, action: Action, at: float = math.inf, interruption: Action | None = None) -> None:
        """Run an action. After `at` points, run the interruption, by default a kill."""
        self.points_left, self.interruption = at, interruption or self.kill
        token = _running.set(self)
        _busy.add(self.name)
        try:
            await action()
        except Killed, BaseExceptionGroup, Exception:
            if not self.is_dead:
                raise
        finally:
            _busy.discard(self.name)  # only now may another process take its turn
            _running.reset(token)


async def point() -> None:
    """Let the running process be interrupted here."""
    process = _running.get()
    if process is None:
        return
    process.points_left -= 1
    if process.points_left == -1:
        token = _running.set(None)
        try:
            await process.interruption()
        finally:
            _running.reset(token)
    if process.is_dead:
        raise Killed


@contextmanager
def interruptible() -> Iterator[None]:
    """Add the points to the library, and remove the deadlines that a slow machine could miss."""
    commit, remove_file = AsyncConnection.commit, sql_view.remove_file

    async def commit_after_point(connection: AsyncConnection) -> None:
        if connection.info.pop("has_written", False):
            await point()
        await commit(connection)

    def remove_if_alive(path: Any) -> None:
        if (process := _running.get()) is None or not process.is_dead:
            remove_file(path)

    with pytest.MonkeyPatch.context() as patch:
        for owner, names in WRITES.items():
            for name in names:
                patch.setattr(owner, name, _after_point(getattr(owner, name)))
        patch.setattr(AsyncConnection, "commit", commit_after_point)
        patch.setattr(sql_view, "remove_file", remove_if_alive)
        patch.setattr(rebuild_copy, "remove_file", remove_if_alive)
        patch.setattr(leader_election, "this_program", lambda: getattr(_running.get(), "name", "an operator"))
        patch.setattr(leader_election, "is_gone", lambda name: name not in _busy)
        patch.setattr(leader_election, "LOOK_SECONDS", 0.02)
        patch.setattr(leader_election, "RENEW_SECONDS", math.inf)
        patch.setattr(leader_election, "LOST_SECONDS", math.inf)
        patch.setattr(purging, "READERS_SECONDS", math.inf)
        patch.setattr(engine, "BUSY_SECONDS", 300)
        event.listen(Engine, "before_cursor_execute", _note_write)
        try:
            yield
        finally:
            event.remove(Engine, "before_cursor_execute", _note_write)


def _after_point(write: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    async def interruptible_write(*arguments: Any, **options: Any) -> Any:
        await point()
        return await write(*arguments, **options)

    return interruptible_write


def _note_write(connection: Any, cursor: Any, statement: str, *_: Any) -> None:
    if not statement.lstrip().startswith(("SELECT", "BEGIN", "PRAGMA", "SET", "SHOW")):
        connection.info["has_written"] = True
