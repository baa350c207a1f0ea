"""`Connection`: speaks y-websocket with one client, over any kind of WebSocket."""

import logging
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
from calliope.web.documents.outbox import Outbox
from calliope.web.documents.rooms import Room, Rooms
from calliope.web.documents.updates import EMPTY

Right = Literal["write", "read"]

UNSENT_BYTES_MAX = 16 * 1024 * 1024
"""A client is disconnected when this much waits beside its largest message. It catches up when it connects again."""

SLOW_SECONDS = 25.0
"""A connection that is lost after this time, but before the first exchange is complete, has probably hit a timeout."""

_REASON_BYTES_MAX = 123

_log = logging.getLogger("calliope.web.documents")


class Connection:
    """One client of a document.

    Args:
        receive: returns the next message, or None when the client has left.
        send: sends a message; raises `OSError` when the client has left.
        right: what the client may do.
        right_after_pause: waits for some time, and returns what the client may do then.
        is_browser: whether the client has sent an origin.
    """

    def __init__(
        self,
        receive: Callable[[], Awaitable[bytes | str | None]],
        send: Callable[[bytes], Awaitable[object]],
        right: Right,
        right_after_pause: Callable[[], Awaitable[Right | None]],
        *,
        is_browser: bool,
    ) -> None:
        self._receive = receive
        self._outbox = Outbox(send, is_browser=is_browser)
        self._right = right
        self._right_after_pause = right_after_pause
        self._has_sent_presence = False
        self._is_answer_due = right == "write"
        self._scope = anyio.CancelScope()
        self._closing: tuple[int, str] | None = None

    async def serve(self, rooms: Rooms, document: Document) -> tuple[int, str] | None:
        """Serve the client. Return the code and the reason to close with, or None if the client has left."""
        with rooms.joined(document, self) as room, single_error(), self._scope:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._outbox.send_all)
                tasks.start_soon(self._outbox.keep_alive)
                tasks.start_soon(self._watch_right)
                try:
                    await self._receive_all(room, document)
                except CalliopeError as error:
                    room.fail(error)
                self._scope.cancel()
        return self._closing

    def post(self, data: bytes) -> None:
        """Send a message after the earlier ones, without waiting."""
        if self._outbox.backlog_bytes > UNSENT_BYTES_MAX:
            self.end(Code.TOO_SLOW, "the client does not read fast enough")
        else:
            self._outbox.post(data)

    def end(self, code: Code, reason: str) -> None:
        """Make `serve` return."""
        self._closing = self._closing or (int(code), shortened_reason(reason))
        self._scope.cancel()

    async def _receive_all(self, room: Room, document: Document) -> None:
        await room.refresh()
        if self._right == "write":
            self.post(message(Kind.ASK, await room.state_vector()))
        room.show_presence(self)
        began_at = anyio.current_time()
        try:
            while (data := await self._receive()) is not None:
                await self._handle(room, *parsed(data))
                await checkpoint()  # a server returns buffered messages without letting other tasks run
        except (DamagedError, TooLargeError) as error:
            _log.warning("a message for %r is refused: %s", document.name, error)
            self.end(Code.DAMAGED if isinstance(error, DamagedError) else Code.TOO_LARGE, f"message refused: {error}")
            return
        if (self._is_answer_due or self._outbox.is_answering) and anyio.current_time() - began_at >= SLOW_SECONDS:
            _log.warning(
                "a client of %r was lost before it had synchronised. If its link is slow, start uvicorn with "
                "--ws-ping-timeout 600, and see 'Large documents and slow links' in the manual",
                document.name,
            )

    async def _handle(self, room: Room, kind: Kind, content: bytes) -> None:
        if kind is Kind.ANSWER:
            self._is_answer_due = False
        if kind is Kind.ASK and self._outbox.is_answering:  # `resyncInterval` must not queue the document again
            await room.refresh()
            self.post(message(Kind.ANSWER, EMPTY))
        elif kind is Kind.ASK:
            check_state_vector(content)
            self.post(message(Kind.ANSWER, await room.missing(content)))
        elif kind is Kind.PRESENCE:
            if not self._outbox.take_echo(content):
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

    async def _watch_right(self) -> None:
        while await self._right_after_pause() == self._right:
            pass
        # The page may have a new token by now, so only its next connection can show that it has no right.
        self.end(Code.RECONNECT, "the right to this document has ended or changed")


def shortened_reason(reason: str) -> str:
    """Return as much of a reason as fits into the frame that closes a WebSocket."""
    return reason.encode(errors="replace")[:_REASON_BYTES_MAX].decode(errors="ignore")
