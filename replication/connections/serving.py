"""`Serving`: serves one connection with each peer, whichever side has opened it.

Two replicas may connect to each other at the same time, or one may reach the other twice under two addresses. Each pair
keeps one connection. Both sides choose the same one without asking each other:

    opened by different sides within `SIMULTANEOUS_SECONDS`    the one that the smaller replica id opened
    otherwise                                                  the newer: a replica reconnects only if it lost the older

A second connection competes only after its dialler has sent a message on it.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import anyio
from anyio.abc import TaskGroup
from anyio.lowlevel import checkpoint

from calliope.flow.clock import Clock
from replication.complaints import Complaints
from replication.connections.begun import begun
from replication.errors import ConnectionLostError, PeerError
from replication.transports.protocol import Connection

SIMULTANEOUS_SECONDS = 5.0

KEPT = "another connection between the two is kept"


@dataclass(eq=False)
class Link:
    """A connection that is served. `over` is set at its end, and cancelling `scope` closes it."""

    connection: Connection
    dialled_by: str
    since: float
    over: anyio.Event
    scope: anyio.CancelScope = field(default_factory=anyio.CancelScope)


class Serving:
    """Serves the connections of `Links`.

    Args:
        on_connection, clock, on_change: see `Links`.
        complaints: gets the mistakes of peers.
        on_link: gets each connection that is kept, before it is served.

    Attributes:
        links: by the replica id of the peer.
        group: owns the tasks; None while no further connection may be served.
        change_count: how often a connection has begun or ended.
    """

    def __init__(
        self,
        on_connection: Callable[[Connection], Awaitable[None]],
        clock: Clock,
        complaints: Complaints,
        on_link: Callable[[Connection], None],
        on_change: Callable[[], None],
    ) -> None:
        self._on_connection, self._clock, self._complaints = on_connection, clock, complaints
        self._on_link, self._on_change = on_link, on_change
        self.links: dict[str, Link] = {}
        self.group: TaskGroup | None = None
        self.change_count = 0

    async def accept(self, connection: Connection) -> None:
        """Serve a connection that a peer opened. The task of the transport waits for it."""
        if connection.replica_id in self.links:
            try:
                connection = await begun(connection)
            except ConnectionLostError:
                return
        await (await self.begin(connection, connection.replica_id)).wait()

    async def begin(self, connection: Connection, dialled_by: str) -> anyio.Event:
        """Serve a connection in its own task; return an event that is set when the connection is over."""
        over = anyio.Event()
        if self.group is None:
            await connection.aclose()
            over.set()
        else:
            self.group.start_soon(self._serve, connection, dialled_by, over)
        return over

    async def _serve(self, connection: Connection, dialled_by: str, over: anyio.Event) -> None:
        link = Link(connection, dialled_by, self._clock.now(), over)
        older = self.links.get(connection.replica_id)
        try:
            if older is not None and not _replaces(link, older):
                await connection.aclose(KEPT)
                return
            self.links[connection.replica_id] = link
            self._count_change()
            self._on_link(connection)
            with link.scope:
                await self._serve_after(link, older)
        finally:
            if self.links.get(connection.replica_id) is link:
                del self.links[connection.replica_id]
                self._count_change()
            link.over.set()

    def _count_change(self) -> None:
        self.change_count += 1
        self._on_change()

    async def _serve_after(self, link: Link, older: Link | None) -> None:
        try:
            if older is not None:
                older.scope.cancel()
                # Wait even if a newer connection cancels this one: the newer one then waits for both.
                with anyio.CancelScope(shield=True):
                    await older.over.wait()
                await checkpoint()
            await self._on_connection(link.connection)
        except PeerError as error:
            self._complaints.add(link.connection.replica_id, str(error))
        finally:
            with anyio.CancelScope(shield=True):
                await link.connection.aclose()


def _replaces(newer: Link, older: Link) -> bool:
    if newer.dialled_by != older.dialled_by and newer.since - older.since < SIMULTANEOUS_SECONDS:
        return newer.dialled_by < older.dialled_by
    return True
