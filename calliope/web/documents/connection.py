"""`Connection`: speaks y-websocket with one client, over any kind of WebSocket."""

import logging
from collections.abc import Awaitable, Callable
from typing import Literal

import anyio
from anyio import to_thread
from anyio.lowlevel import checkpoint

from calliope.errors import CalliopeError
from calliope.runtime.background_tasks import single_error
from calliope.web.documents.checking import check_state_vector, outline_of
from calliope.web.documents.document import Document, check_room, content_of
from calliope.web.documents.errors import Code, DamagedError, TooLargeError
from calliope.web.documents.messages import Kind, message, parsed
from calliope.web.documents.outbox import Outbox
from calliope.web.documents.presence import CLIENTS_MAX
from calliope.web.documents.rooms import Room, Rooms
from calliope.web.documents.updates import EMPTY, doc_or_none, merged, missing, state_vector_of

Right = Literal["write", "read"]

UNSENT_BYTES_MAX = 16 * 1024 * 1024
"""A client is disconnected when this much waits beside its largest message. It catches up when it connects again."""

SLOW_SECONDS = 25.0
"""A connection that is lost after this time, but before the first exchange is complete, has probably hit a timeout."""

_THREAD_BYTES_MIN = 16 * 1024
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
        self._clocks: dict[int, int] = {}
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
            self.post(message(Kind.ASK, state_vector_of(content_of(room.entries))))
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
            await room.refresh()  # the answer must have all that another process has stored before
            self.post(message(Kind.ANSWER, missing(content_of(room.entries), content)))
        elif kind is Kind.PRESENCE:
            if not self._outbox.take_echo(content):
                room.take_presence(self, content, is_first=not self._has_sent_presence)
                self._has_sent_presence = True
        elif kind is Kind.ASK_PRESENCE:
            room.show_presence(self)
        elif kind is Kind.DENIED or content == EMPTY:
            return
        elif self._right == "write":
            await self._store(room, content, is_answer=kind is Kind.ANSWER)
        else:  # this does not end the connection, because a tab passes on the changes of the other tabs
            self.post(message(Kind.DENIED, b"this document is read-only; the change was not stored"))

    async def _store(self, room: Room, update: bytes, *, is_answer: bool) -> None:
        is_large = len(update) >= _THREAD_BYTES_MIN
        outline = await to_thread.run_sync(outline_of, update) if is_large else outline_of(update)
        merged([update, EMPTY])  # fails here if pycrdt cannot decode it, and not in a write for all clients
        if is_answer and not outline.clocks:  # every client that connects sends all deletions again
            content = content_of(room.entries)
            if merged([content, update]) == merged([content, EMPTY]):
                return
        check_room(room.entries, update)
        # A trial takes milliseconds in a large document. Typing needs none: it continues the client's last update.
        if outline.names_parent or any(self._clocks.get(each) != new.start for each, new in outline.clocks.items()):
            content = await room.coming_content()
            if doc_or_none(merged([content, update])) is None and doc_or_none(content) is not None:
                raise DamagedError("its items do not fit into the document")
        if len(self._clocks) > CLIENTS_MAX:
            self._clocks.clear()
        self._clocks.update({client: new.stop for client, new in outline.clocks.items()})
        await room.store(update)

    async def _watch_right(self) -> None:
        while await self._right_after_pause() == self._right:
            pass
        # The page may have a new token by now, so only its next connection can show that it has no right.
        self.end(Code.RECONNECT, "the right to this document has ended or changed")


def shortened_reason(reason: str) -> str:
    """Return as much of a reason as fits into the frame that closes a WebSocket."""
    return reason.encode(errors="replace")[:_REASON_BYTES_MAX].decode(errors="ignore")
