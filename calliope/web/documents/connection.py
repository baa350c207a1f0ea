"""`Connection`: speaks y-websocket with one client, over any kind of WebSocket."""

import logging
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Literal

import anyio
from anyio.lowlevel import checkpoint

from calliope.errors import CalliopeError
from calliope.runtime.background_tasks import single_error
from calliope.web.documents.checking import check_state_vector
from calliope.web.documents.document import Document
from calliope.web.documents.errors import Code, DamagedError, TooLargeError
from calliope.web.documents.messages import Kind, message, parsed
from calliope.web.documents.rooms import Room, Rooms
from calliope.web.documents.updates import EMPTY

Right = Literal["write", "read"]

UNSENT_BYTES_MAX = 16 * 1024 * 1024
"""A client is disconnected when this much waits for it. It catches up when it connects again."""

_OVERHEAD_BYTES = 64
_REASON_BYTES_MAX = 123

_log = logging.getLogger("calliope.web.documents")


class Connection:
    """One client of a document.

    Args:
        receive: returns the next message, or None when the client has left.
        send: sends a message; raises `OSError` when the client has left.
        right: what the client may do.
        right_after_pause: waits for some time, and returns what the client may do then.
    """

    def __init__(
        self,
        receive: Callable[[], Awaitable[bytes | str | None]],
        send: Callable[[bytes], Awaitable[object]],
        right: Right,
        right_after_pause: Callable[[], Awaitable[Right | None]],
    ) -> None:
        self._receive = receive
        self._send = send
        self._right = right
        self._right_after_pause = right_after_pause
        self._has_sent_presence = False
        self._unsent = deque[bytes]()
        self._unsent_bytes = 0
        self._has_unsent = anyio.Event()
        self._scope = anyio.CancelScope()
        self._closing: tuple[int, str] | None = None

    async def serve(self, rooms: Rooms, document: Document) -> tuple[int, str] | None:
        """Serve the client. Return the code and the reason to close with, or None if the client has left."""
        with rooms.joined(document, self) as room, single_error(), self._scope:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._send_all)
                tasks.start_soon(self._watch_right)
                try:
                    await self._receive_all(room, document)
                except CalliopeError as error:
                    room.fail(error)
                self._scope.cancel()
        return self._closing

    def post(self, data: bytes) -> None:
        """Send a message after the earlier ones, without waiting."""
        if self._unsent_bytes > UNSENT_BYTES_MAX:
            self.end(Code.TOO_SLOW, "the client does not read fast enough")
            return
        self._unsent.append(data)
        self._unsent_bytes += len(data) + _OVERHEAD_BYTES
        self._has_unsent.set()

    def end(self, code: Code, reason: str) -> None:
        """Make `serve` return."""
        self._closing = self._closing or (int(code), shortened_reason(reason))
        self._scope.cancel()

    async def _receive_all(self, room: Room, document: Document) -> None:
        await room.refresh()
        if self._right == "write":
            self.post(message(Kind.ASK, await room.state_vector()))
        room.show_presence(self)
        try:
            while (data := await self._receive()) is not None:
                await self._handle(room, *parsed(data))
                await checkpoint()  # a server returns buffered messages without letting other tasks run
        except (DamagedError, TooLargeError) as error:
            _log.warning("a message for %r is refused: %s", document.name, error)
            self.end(Code.DAMAGED if isinstance(error, DamagedError) else Code.TOO_LARGE, f"message refused: {error}")

    async def _handle(self, room: Room, kind: Kind, content: bytes) -> None:
        if kind is Kind.ASK:
            check_state_vector(content)
            self.post(message(Kind.ANSWER, await room.missing(content)))
        elif kind is Kind.PRESENCE:
            room.take_presence(self, content, is_first=not self._has_sent_presence)
            self._has_sent_presence = True
        elif kind is Kind.ASK_PRESENCE:
            room.show_presence(self)
        elif kind is Kind.DENIED or content == EMPTY:
            return
        elif self._right == "write":
            await room.store(content)
        else:  # this does not end the connection, because a tab passes on the changes of the other tabs
            self.post(message(Kind.DENIED, b"this document is read-only; the change was not stored"))

    async def _send_all(self) -> None:
        while True:
            await self._has_unsent.wait()
            self._has_unsent = anyio.Event()
            while self._unsent:
                data = self._unsent.popleft()
                self._unsent_bytes -= len(data) + _OVERHEAD_BYTES
                try:
                    await self._send(data)
                except OSError:
                    return  # the client has left, but its last messages are still to be received

    async def _watch_right(self) -> None:
        while (right := await self._right_after_pause()) == self._right:
            pass
        if right is None:
            self.end(Code.FORBIDDEN, "the right to this document was withdrawn")
        else:
            self.end(Code.RECONNECT, "the right to this document has changed")


def shortened_reason(reason: str) -> str:
    """Return as much of a reason as fits into the frame that closes a WebSocket."""
    return reason.encode(errors="replace")[:_REASON_BYTES_MAX].decode(errors="ignore")
