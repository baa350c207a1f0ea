"""`Outbox`: the messages that wait for one client, sent so that a slow link keeps its connection.

Two timers end a connection that is only slow. y-websocket gives up after 30 seconds without a whole message, so large
updates go in pieces, and an idle client gets empty messages while it uploads. uvicorn gives up if a ping takes 20
seconds, so a piece is sent only after the one before it has arrived: otherwise the ping would wait behind all of them.
"""

import secrets
from collections import deque
from collections.abc import Awaitable, Callable

import anyio

from calliope.runtime.threads import run_in_thread
from calliope.web.documents.encoding import Reader
from calliope.web.documents.messages import ABSENT, Kind, Presence, encoded_presences, message
from calliope.web.documents.pieces import pieces_for_yjs, pieces_in_order

WHOLE_BYTES_MAX = 1024 * 1024
"""A larger update is sent in pieces."""

IDLE_SECONDS = 10.0
"""How often a client gets an empty message."""

ECHO_SECONDS, FIRST_ECHO_SECONDS = 20.0, 1.0
"""How long to wait until a client confirms a piece, and how long if it may be a client that never confirms."""

_OVERHEAD_BYTES = 64


class Outbox:
    """Sends messages in order.

    Attributes:
        is_answering: whether a large answer waits or is on its way.
    """

    def __init__(self, send: Callable[[bytes], Awaitable[object]], *, is_browser: bool) -> None:
        self.is_answering = False
        self._send = send
        self._is_browser = is_browser
        self._unsent = deque[bytes]()
        self._unsent_bytes = self._largest_bytes = 0
        self._has_unsent, self._has_echo = anyio.Event(), anyio.Event()
        self._expected_echo: bytes | None = None

    @property
    def backlog_bytes(self) -> int:
        """How much waits beside the largest message, which can be a whole document."""
        return self._unsent_bytes - self._largest_bytes

    def post(self, data: bytes) -> None:
        """Send a message after the earlier ones, without waiting."""
        self.is_answering |= _kind_if_large(data) is Kind.ANSWER
        self._largest_bytes = max(len(data), self._largest_bytes if self._unsent else 0)
        self._unsent.append(data)
        self._unsent_bytes += len(data) + _OVERHEAD_BYTES
        self._has_unsent.set()

    def take_echo(self, presences: bytes) -> bool:
        """Return whether the content of a message about presence is the confirmation that the outbox expects."""
        if is_echo := presences == self._expected_echo:
            self._has_echo.set()
        return is_echo

    async def keep_alive(self) -> None:
        """Post empty messages until cancelled."""
        while True:
            await anyio.sleep(IDLE_SECONDS)
            self.post(message(Kind.PRESENCE, encoded_presences([])))

    async def send_all(self) -> None:
        """Send until the client has left."""
        while True:
            await self._has_unsent.wait()
            self._has_unsent = anyio.Event()
            while self._unsent:
                data = self._unsent.popleft()
                self._unsent_bytes -= len(data) + _OVERHEAD_BYTES
                try:
                    kind = _kind_if_large(data)
                    await (self._send(data) if kind is None else self._send_large(kind, Reader(data[2:]).block()))
                except OSError:
                    return  # the last messages of the client are still to be received

    async def _send_large(self, kind: Kind, update: bytes) -> None:
        if is_yjs := await self._echoes(ECHO_SECONDS if self._is_browser else FIRST_ECHO_SECONDS):
            pieces = await run_in_thread(pieces_for_yjs, update)
        elif self._is_browser:  # an editor must not see half a document
            pieces = [update]
        else:
            pieces = await run_in_thread(pieces_in_order, update)
        for count, piece in enumerate(pieces, 1):
            await self._send(message(kind if count == len(pieces) else Kind.UPDATE, piece))
            if is_yjs:
                await self._echoes(ECHO_SECONDS)
        if kind is Kind.ANSWER:
            self.is_answering = False

    async def _echoes(self, seconds: float) -> bool:
        """Return whether the client confirms in time that it has all earlier messages.

        The protocol has no acknowledgement. But y-websocket sends back the departure of each client that it has heard
        of, so an invented client departs twice. Its id is above the 32 bits of Yjs 13.
        """
        client = 2**52 + secrets.randbits(48)
        departures = [Presence(client, clock, ABSENT) for clock in (1, 2)]
        self._expected_echo, self._has_echo = encoded_presences(departures[1:]), anyio.Event()
        await self._send(message(Kind.PRESENCE, encoded_presences(departures)))
        with anyio.move_on_after(seconds):
            await self._has_echo.wait()
        return self._has_echo.is_set()


def _kind_if_large(data: bytes) -> Kind | None:
    is_large_update = len(data) > WHOLE_BYTES_MAX and data[:2] in (Kind.ANSWER.value, Kind.UPDATE.value)
    return Kind(data[:2]) if is_large_update else None
