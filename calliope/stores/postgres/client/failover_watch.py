"""`FailoverWatch`: lets a view or a relay follow a failover, with any driver and any way to connect.

`following.py` has the mechanism. An idle connection is replaced before its next use. A
silent one is ended: the driver sees an ordinary lost connection, so the view or the relay connects again.
"""

import asyncio
import math
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

import anyio

from calliope.stores.postgres.client import takeover
from calliope.stores.postgres.client.drivers import Route, end_connection
from calliope.stores.postgres.client.following import CONNECT_SECONDS, POLL_SECONDS, Place, PrimaryTracker
from calliope.stores.postgres.client.hosts import Host
from calliope.stores.postgres.client.lent import address_of, connect_like, connector_beside_pool, is_instance
from calliope.stores.postgres.client.loans import may_be_reused
from calliope.stores.postgres.client.plain import (
    AwaitedConnection,
    PlainConnection,
    Waiting,
    postgres_connector,
    server_of,
)
from calliope.stores.postgres.client.probes import Answer, answer_after, ask_in_thread
from calliope.stores.postgres.client.takeover import TIMELINE, Server

SLOW_SECONDS = 1.0
"""How long a statement must have run behind a pooler before it may be the silent one."""

_SILENT_POLL_SECONDS = 0.05

_HAS_SLOW_STATEMENT = (
    "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND usename = session_user"
    " AND backend_type = 'client backend' AND state = 'active'"
    f" AND query_start < now() - interval '{SLOW_SECONDS} s' LIMIT 1"
)


class FailoverWatch:
    """Watches the connections of a view or a relay.

    Args:
        database: a URL, an engine of SQLAlchemy or a connection of Django.
    """

    def __init__(self, database: Any) -> None:
        self._database = database
        self._route = Route.to(database) if isinstance(database, str) else None
        settings = address_of(database) if self._route is None else self._route.settings
        self._tracker = PrimaryTracker(Place.of(settings) if settings else Place(id(database)), self._ask)
        self._connect_beside_pool: Callable[[], Any] | None = None
        self._looking = anyio.Lock()
        self._looked_at = -math.inf
        self._has_slow_statement = False

    def connect(self) -> PlainConnection:
        """Return a new connection to the database, which is not open yet."""
        return postgres_connector(self._database)()

    def reached(self, driver: Any, server: Server, opened_at: float | None) -> None:
        """Note the server of a driver's connection before its first use; see `PrimaryTracker.reached`."""
        self._connect_beside_pool = connector_beside_pool(driver)
        self._tracker.reached(server, None if may_be_reused(driver) else opened_at)

    async def is_left_behind(self, driver: Any, server: Server) -> bool:
        """Return whether an idle connection leads to a replaced primary. Call this before each use."""
        await self._wait_for_answer(Waiting(driver, server), None)
        return self._tracker.is_replaced(server, driver)

    async def watch(self, waiting: Callable[[], Waiting | None]) -> None:
        """End a connection if its primary is replaced. Start this after `SUSPECT_SECONDS`; cancel it at the answer.

        Args:
            waiting: returns the connection that waits now; None while there is none.
        """
        pause_seconds = takeover.ASK_SECONDS - takeover.SUSPECT_SECONDS
        if (silent := waiting()) is not None and takeover.is_suspect(silent.server):
            pause_seconds = 0.0
        while True:
            silent, silent_since = waiting(), time.monotonic()
            await anyio.sleep(pause_seconds)
            pause_seconds = takeover.ASK_SECONDS
            if silent is None:
                continue
            await self._wait_for_answer(silent, silent_since)
            found = self._tracker.successor(silent.server)
            # A pooler may have moved this connection long ago. So a slow statement on the new primary may be ours.
            if found is not None and found.is_pooled and silent.server and await self._may_run_there(silent_since):
                continue
            if silent == waiting() and takeover.has_taken_over(found, silent.server, silent.connection):
                end_connection(silent.connection)

    async def _wait_for_answer(self, waiting: Waiting, since: float | None) -> None:
        # Any thread or event loop may bring the answer, so no event of anyio can announce it.
        while self._tracker.is_pending(waiting.server, waiting.connection, since):  # noqa: ASYNC110
            await anyio.sleep(POLL_SECONDS if since is None else _SILENT_POLL_SECONDS)

    def _ask(self, host: Host | None) -> Future[Answer]:
        with_timeline = host is not None
        if self._connect_beside_pool is not None:
            return ask_in_thread(self._connect_beside_pool, with_timeline=False)
        if self._route is not None and self._route.driver != "asyncpg":
            return ask_in_thread(self._route.only_to(host).connect, with_timeline=with_timeline)
        if self._route is None and not is_instance(self._database, "sqlalchemy", "AsyncEngine"):
            return ask_in_thread(partial(connect_like, self._database), with_timeline=False)
        probe = self.connect() if self._route is None else AwaitedConnection(self._route.only_to(host).connect_asyncpg)
        asking = _ask_through(probe, with_timeline=with_timeline)
        return asyncio.run_coroutine_threadsafe(asking, asyncio.get_running_loop())

    async def _may_run_there(self, since: float) -> bool:
        """Return whether the new primary runs a slow statement. A crowd of silent connections shares one look."""
        async with self._looking:
            if self._looked_at <= since:
                looked_at, self._has_slow_statement = time.monotonic(), True  # without an answer, nothing is ended
                with suppress(Exception):
                    self._has_slow_statement = await _has_slow_statement(self.connect())
                self._looked_at = looked_at
            return self._has_slow_statement


async def _ask_through(probe: PlainConnection, *, with_timeline: bool) -> Answer:
    found = None
    try:
        try:
            with anyio.fail_after(CONNECT_SECONDS):
                await probe.open()
            with anyio.fail_after(takeover.PROBE_SECONDS):
                found = await server_of(probe)
                if with_timeline:
                    [(timeline,)] = await probe.rows(TIMELINE, ())
                    found = replace(found, timeline=timeline)
        finally:
            await probe.close()
    except Exception as error:
        return found or answer_after(error)  # the server is known even if it refuses to name its timeline
    return found


async def _has_slow_statement(probe: PlainConnection) -> bool:
    # A pooler serves its clients in turn. The silent statement may have begun only just before the last answer.
    await anyio.sleep(SLOW_SECONDS)
    try:
        with anyio.fail_after(CONNECT_SECONDS):
            await probe.open()
        with anyio.fail_after(takeover.PROBE_SECONDS):
            return bool(await probe.rows(_HAS_SLOW_STATEMENT, ()))
    finally:
        await probe.close()
