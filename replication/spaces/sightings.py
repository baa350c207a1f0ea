"""`Sightings`: when each device was last connected, and what it has confirmed.

The hub collects this in memory, and stores all changes in one commit, so no connection waits for the registry. The row
with the hub's own id says what the space holds. The rows can lag, so they serve only reports and the order of a queue.
"""

import logging
import sqlite3
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime

import anyio

from calliope.errors import StorageError
from crdts import VersionVector
from replication.spaces.nodes import HUB_ID
from replication.spaces.short_vectors import SHORT_FROM, behind_and_ahead, complete_space, stored_form
from replication.spaces.tables import Device, Tables

STORE_SECONDS = 1.0

REFRESH_SECONDS = 300.0
"""How often the time of connected devices is stored. After a kill, it is too early by at most this."""

ABSENT_SECONDS = 7 * 86_400
"""After how long the hub reports a writing device that has not connected."""

_ABSENT = """SELECT s.name || '/' || d.name FROM sightings JOIN devices d USING (space, name)
    JOIN spaces s ON id = space LEFT JOIN details USING (space)
    WHERE seen_at < ? AND NOT (is_connected OR is_reader OR is_revoked)
    AND fence IS NULL AND coalesce(pause, '') = ''"""

_STORE = """INSERT INTO sightings SELECT id, ?, ?, ?, ? FROM spaces WHERE id = ? AND NOT is_deleted
    ON CONFLICT (space, name) DO UPDATE
    SET seen_at = excluded.seen_at, is_connected = excluded.is_connected, held = coalesce(excluded.held, held)"""

_log = logging.getLogger("calliope.hub")


class Sightings:
    """What a running hub sees of its devices."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._connections = Counter[tuple[str, str]]()
        self._spaces: dict[str, tuple[Callable[[], VersionVector], VersionVector | None]] = {}
        self._unstored: dict[tuple[str, str], tuple[float, VersionVector | None]] = {}
        self._storing = anyio.Lock()
        self._must_reset = self._is_failing = False
        self._absent: set[str] = set()

    @contextmanager
    def connected(self, space_id: str, device: str) -> Iterator[None]:
        """Count a device as connected during a block."""
        self._connections[space_id, device] += 1
        self.note(space_id, device)
        try:
            yield
        finally:
            self._connections[space_id, device] -= 1
            if not self._connections[space_id, device]:
                del self._connections[space_id, device]
            self.note(space_id, device)

    @contextmanager
    def watching(self, space_id: str, held: Callable[[], VersionVector]) -> Iterator[None]:
        """Follow what an open space holds during a block."""
        self._spaces[space_id] = held, None
        try:
            yield
        finally:
            del self._spaces[space_id]
            self.note(space_id, HUB_ID, held())

    def note(self, space_id: str, name: str, held: VersionVector | None = None) -> None:
        """Note that a replica was seen now, and perhaps what it holds."""
        _, before = self._unstored.get((space_id, name), (0.0, None))
        self._unstored[space_id, name] = time.time(), before if held is None else held

    async def run(self) -> None:
        """Store the changes until cancelled."""
        self._must_reset = True  # the last hub may have been killed
        while True:
            for _ in range(round(REFRESH_SECONDS / STORE_SECONDS)):
                await self.store()
                await anyio.sleep(STORE_SECONDS)
            for key in self._connections:
                self.note(*key)
            with suppress(StorageError):  # the hub's own look at the registry logs it
                await self._report_absent()

    async def _report_absent(self) -> None:
        """Name each writer that has been away for long, once in each run of the hub."""
        absent = {name for (name,) in await self._tables.rows(_ABSENT, time.time() - ABSENT_SECONDS)}
        if new := sorted(absent - self._absent):
            _log.warning(
                "erasures and the cleanup of deleted data wait for devices that have been away for %d days (%d):"
                " %.1000s. If one will not return, run `calliope hub revoke`",
                ABSENT_SECONDS // 86_400,
                len(new),
                ", ".join(new),
            )
        self._absent = absent

    async def store(self) -> None:
        """Store the changes. If that fails, log a warning and keep them."""
        async with self._storing:
            for space_id, (held, known) in self._spaces.items():
                if (vector := held()) != known:
                    self._spaces[space_id] = held, vector
                    self.note(space_id, HUB_ID, vector)
            noted, must_reset = dict(self._unstored), self._must_reset
            spaces = {id_: self._vector_of(id_) for (id_, _), (_, has) in noted.items() if has is not None}
            large = {id_: vector for id_, vector in spaces.items() if vector is not None and len(vector) >= SHORT_FROM}
            rows = [
                (name, at, (id_, name) in self._connections, stored_form(name, has, large.get(id_)), id_)
                for (id_, name), (at, has) in noted.items()
            ]

            def write(connection: sqlite3.Connection) -> None:
                if must_reset:
                    connection.execute("UPDATE sightings SET is_connected = 0 WHERE is_connected")
                connection.executemany(_STORE, rows)
                for space_id, vector in large.items():
                    complete_space(connection, space_id, vector)

            try:
                if rows or must_reset:
                    await self._tables.transaction(write)
            except StorageError as error:
                if not self._is_failing:
                    _log.warning("the list of devices is outdated until the registry can be written: %s", error)
                self._is_failing = True
            else:
                self._must_reset = self._is_failing = False
                self._unstored = {key: each for key, each in self._unstored.items() if each is not noted.get(key)}

    def _vector_of(self, space_id: str) -> VersionVector | None:
        """Return what a space holds, if it is open or has just closed."""
        if space_id in self._spaces:
            return self._spaces[space_id][1]
        return self._unstored.get((space_id, HUB_ID), (0.0, None))[1]


def devices_of(connection: sqlite3.Connection, space_id: str, *, has_hub: bool) -> list[Device]:
    """Return the devices of a space, in the order of their names."""
    query = """SELECT name, is_reader,
            CASE WHEN is_revoked THEN 'revoked' WHEN fence IS NOT NULL THEN 'left' ELSE 'admitted' END,
            seen_at, is_connected AND ?, held, (SELECT held FROM sightings h WHERE h.space = d.space AND h.name = ?)
        FROM devices d LEFT JOIN sightings USING (space, name) WHERE space = ? ORDER BY name"""
    devices = []
    for name, is_reader, state, at, is_connected, held, of_hub in connection.execute(
        query, (has_hub, HUB_ID, space_id)
    ):
        seen = None if at is None else datetime.fromtimestamp(time.time() if is_connected else at, UTC)
        is_behind, is_ahead = (None, None) if held is None or of_hub is None else behind_and_ahead(name, held, of_hub)
        devices.append(Device(name, bool(is_reader), state, seen, bool(is_connected), is_behind, is_ahead))
    return devices
