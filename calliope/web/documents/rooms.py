"""`Room`: the clients of one document in one process. `Rooms` opens and closes them.

Invariant: a room sends only what it has read back from the shelf. So whatever a second client has seen is durable.

A room that fails disconnects its clients. They connect again, and send what the shelf lacks.
"""

import logging
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Protocol

import anyio

from calliope.errors import CalliopeError
from calliope.runtime.background_tasks import single_error
from calliope.web.documents.document import Document, check_room, updates_in
from calliope.web.documents.errors import Code, DocumentDeletedError
from calliope.web.documents.inventory import Inventory, items_in
from calliope.web.documents.messages import ABSENT, Kind, Presence, encoded_presences, message, presences_in
from calliope.web.documents.presence import Presences
from calliope.web.documents.shelf import CHANGE, Entry
from calliope.web.documents.updates import admitted, check_fit, computed, merged, missing

WAITING_BYTES_MAX = 256 * 1024
"""When this much waits to be stored, a room takes no further updates until the next write begins."""

SHARING_SECONDS, LOOKING_SECONDS = 0.2, 1.0
"""How often a room exchanges presence with other processes: while it changes or they have some, and otherwise."""

_log = logging.getLogger("calliope.web.documents")


class Client(Protocol):
    """A connection, as a room sees it. No method waits."""

    def post(self, data: bytes) -> None:
        """Send a message."""
        ...

    def end(self, code: Code, reason: str) -> None:
        """Close the connection."""
        ...


class Room:
    """Stores the updates of its clients, and sends them what all processes have stored.

    Attributes:
        entries: the entries of the document, as they were last read.
        clients: the connections.
        is_open: whether clients can still join.
    """

    def __init__(self, document: Document) -> None:
        self.entries: list[Entry] = []
        self.clients: set[Client] = set()
        self.is_open = True
        self._document = document
        self._presences = Presences()
        self._inventory = Inventory()  # of the entries and of all accepted updates
        self._taking = anyio.Lock(fast_acquire=True)  # guards the inventory, which threads use
        self._unread: list[bytes] = []  # written, but perhaps not in `entries` yet
        self._writing: list[bytes] = []
        self._waiting: list[bytes] = []
        self._waiting_bytes = 0
        self._is_loaded = False
        self._reading = anyio.Lock(fast_acquire=True)
        self._has_work, self._has_room, self._has_changed = anyio.Event(), anyio.Event(), anyio.Event()

    async def run(self) -> None:
        """Serve until the last client has left and its updates are stored. A failure ends only this room."""
        try:
            await self.refresh()
            await self._serve()
            await self._exchange_presence(is_last=bool(self._presences.own()))  # the last one may have been cancelled
            await self._document.compact_if_due(await self._document.entries(self.entries))
        except Exception as error:
            self.fail(error)
        finally:
            self._close(Code.RECONNECT, "the server stops")

    def fail(self, error: Exception) -> None:
        """Disconnect all clients because of an error."""
        if isinstance(error, DocumentDeletedError):
            self._close(Code.DELETED, "the document was deleted")
            return
        trace = None if isinstance(error, CalliopeError) else error
        _log.error("the editors of %r are disconnected: %s", self._document.name, error, exc_info=trace)
        self._close(Code.FAILED, "the server cannot read or store the document; see its log")

    def leave(self, client: Client) -> None:
        """Remove a client and its presence."""
        self.clients.discard(client)
        self._show(self._presences.leave(client, anyio.current_time()))
        self._has_work.set()

    async def refresh(self) -> None:
        """Read the new entries, and send them to all clients."""
        async with self._reading:
            written = len(self._unread)
            before, entries = self.entries, await self._document.entries(self.entries)
            known = {entry.id for entry in before}
            new = [entry for entry in entries if entry.id not in known]
            if updates := updates_in(new):
                async with self._taking:
                    await computed(updates, partial(self._inventory.add, *updates))
            if new and self._is_loaded:
                # A state may have changes that this room never read.
                sent = updates_in(before) if any(entry.kind != CHANGE for entry in new) else []
                update = await computed([*updates, *sent], lambda: missing(updates, items_in(sent).state_vector()))
                self._post(message(Kind.UPDATE, update))
            self.entries, self._is_loaded = entries, True
            del self._unread[:written]

    async def state_vector(self) -> bytes:
        """Return how much of each client the room has accepted."""
        async with self._taking:
            return self._inventory.items.state_vector()

    async def missing(self, state_vector: bytes) -> bytes:
        """Return what a client with a state vector lacks of all that any process has stored."""
        await self.refresh()
        async with self._reading:  # no later update overtakes the result
            return await computed(stored := updates_in(self.entries), partial(missing, stored, state_vector))

    async def store(self, update: bytes) -> None:
        """Accept an update for the next write, unless it has nothing new. Wait afterwards if many updates are waiting.

        Raises:
            DamagedError, TooLargeError: the update is refused.
        """
        update = await computed([update], partial(admitted, update))
        async with self._taking:
            if await computed([update], partial(self._inventory.has, update)):
                return  # each client that connects sends all deletions again, and tabs pass on each other's changes
            coming = [*updates_in(self.entries), *self._unread, *self._writing, *self._waiting]
            await check_room(coming, update)
            if not await computed([update], partial(self._inventory.is_continued_by, update)):
                await computed([*coming, update], partial(check_fit, coming, update))
            # The update waits before the inventory has it: a cancellation in between must not make it look stored.
            self._waiting.append(update)
            self._waiting_bytes += len(update)
            self._has_work.set()
            await computed([update], partial(self._inventory.add, update))
        if self._waiting_bytes >= WAITING_BYTES_MAX:
            await self._has_room.wait()

    def take_presence(self, client: Client, content: bytes, *, is_first: bool) -> None:
        """Pass on the presence that a client has sent. The client gets it too, or it would reconnect when alone."""
        presences = presences_in(content)
        new = self._presences.take(presences, client, anyio.current_time())
        if is_first and new:
            # Another process may have ended this presence at this clock. A client that is told so raises its clock.
            client.post(message(Kind.PRESENCE, encoded_presences([each._replace(state=ABSENT) for each in new])))
        self._show(new)
        if ended := self._presences.ended(presences):
            client.post(message(Kind.PRESENCE, encoded_presences(ended)))

    def show_presence(self, client: Client) -> None:
        """Tell a client who is present."""
        client.post(message(Kind.PRESENCE, encoded_presences(self._presences.present())))

    async def _serve(self) -> None:
        document = self._document
        try:
            with single_error():
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(
                        document.shelf.watch, document.list_id, self.entries, lambda: self._has_changed.set()
                    )
                    tasks.start_soon(self._follow)
                    tasks.start_soon(self._share_presence)
                    await self._write()
                    tasks.cancel_scope.cancel()
        except DocumentDeletedError:
            await document.shelf.delete_presence(document.presence_id, may_be_coming=True)  # a cancelled write goes on
            raise

    async def _write(self) -> None:
        while self.clients or self._waiting:
            if not self._waiting:
                self._has_work = anyio.Event()
                await self._has_work.wait()
                continue
            self._writing, self._waiting, self._waiting_bytes = self._waiting, [], 0
            self._has_room.set()
            self._has_room = anyio.Event()
            update = await computed(self._writing, partial(merged, self._writing))
            await self._document.change(update, self.entries)
            self._unread.append(update)
            self._writing = []
            await self._document.compact_if_due(self.entries)
        self.is_open = False

    async def _follow(self) -> None:
        while True:
            await self._has_changed.wait()
            self._has_changed = anyio.Event()
            await self.refresh()

    async def _share_presence(self) -> None:
        seen, looked_at = set[bytes](), -LOOKING_SECONDS
        while True:
            now = anyio.current_time()
            if seen or self._presences.has_news or now - looked_at >= LOOKING_SECONDS:
                self._presences.forget_silent(now)
                found, looked_at = set(await self._exchange_presence()), now
                for content in found - seen:
                    self._show(self._presences.take(presences_in(content), None, now))
                seen = found
            await anyio.sleep(SHARING_SECONDS)

    async def _exchange_presence(self, *, is_last: bool = False) -> list[bytes]:
        document, own = self._document, encoded_presences(self._presences.own())
        is_new, self._presences.has_news = self._presences.has_news or is_last, False
        return await document.shelf.exchange_presence(document.presence_id, own, is_new=is_new)

    def _show(self, presences: list[Presence]) -> None:
        if presences:
            self._post(message(Kind.PRESENCE, encoded_presences(presences)))

    def _post(self, data: bytes) -> None:
        for client in self.clients:
            client.post(data)

    def _close(self, code: Code, reason: str) -> None:
        self.is_open = False
        for client in self.clients:
            client.end(code, reason)


class Rooms:
    """The open rooms of a process.

    Args:
        start: runs a coroutine function in a task that outlives the caller.
    """

    def __init__(self, start: Callable[[Callable[[], Coroutine[Any, Any, None]]], object]) -> None:
        self._start = start
        self._rooms: dict[str, Room] = {}
        self._is_closed = False

    @contextmanager
    def joined(self, document: Document, client: Client) -> Iterator[Room]:
        """Keep a client in the room of a document during a block."""
        room = self._rooms.get(document.name)
        if self._is_closed:
            room = Room(document)
            client.end(Code.RECONNECT, "the server stops")
        elif room is None or not room.is_open:
            room = self._rooms[document.name] = Room(document)
            self._start(lambda: self._run(document.name, room))
        room.clients.add(client)
        try:
            yield room
        finally:
            room.leave(client)

    def close(self) -> None:
        """Disconnect all clients. The task of each room ends when it has stored their updates."""
        self._is_closed = True
        for room in self._rooms.values():
            for client in list(room.clients):
                client.end(Code.RECONNECT, "the server stops")
                room.leave(client)

    async def _run(self, name: str, room: Room) -> None:
        try:
            await room.run()
        finally:
            if self._rooms.get(name) is room:
                del self._rooms[name]
