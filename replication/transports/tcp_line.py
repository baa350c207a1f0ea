"""`TcpLine`: notes when bytes arrive on a TCP connection. aiohttp reports only whole frames, and TLS whole records."""

import asyncio
import socket
import sys
from contextlib import suppress
from math import inf

_RECEIVED = slice(128, 136)
"""Where Linux has `tcpi_bytes_received` in `struct tcp_info`."""

_PING, _PONG, _MASKED = 0x89, 0x8A, 0x80
"""The first bytes of these control frames, and a bit of the second byte (RFC 6455, section 5.2)."""


class TcpLine(asyncio.Protocol):
    """Stands between a TCP connection and its protocol; see `replication.transports.protocol.Line`.

    Args:
        transport: the connection. Without one, only `hear` shows that bytes have arrived.
        wants_quiet, wants_window: see the protocol.

    Attributes:
        heard_at: when bytes last arrived, by the clock of the event loop.
        asked_at: when the first message since then was sent; infinite if none was. The sender sets it.
        is_unfinished: whether the last bytes may be a part of a message.
    """

    def __init__(
        self, transport: asyncio.BaseTransport | None, *, wants_quiet: bool = False, wants_window: bool = False
    ) -> None:
        self._time = asyncio.get_running_loop().time
        self._reported_at = self.heard_at = self._time()
        self.asked_at = inf
        self.wants_quiet, self.wants_window = wants_quiet, wants_window
        self.is_unfinished = self.is_quiet = self.has_window = False
        self._below_tls: socket.socket | None = None
        self._received: bytes | None = None  # the count of the system, unless bytes were passed on since
        if transport is not None and not transport.is_closing():
            inner = transport.get_protocol()
            assert isinstance(inner, asyncio.Protocol)
            self._inner = inner
            transport.set_protocol(self)
            if transport.get_extra_info("ssl_object") is not None:
                self._below_tls = transport.get_extra_info("socket")

    @property
    def silent_seconds(self) -> float:
        """How long ago bytes last arrived."""
        return self._time() - self.heard_at

    def has_advanced(self) -> bool:
        """Return whether a part of an incomplete message has arrived since the last call."""
        self.look_below_tls()
        reported_at, self._reported_at = self._reported_at, self.heard_at
        return self.is_unfinished and self.heard_at > reported_at

    def hear(self, *, is_unfinished: bool = True) -> None:
        """Note that bytes have arrived, and whether they may end within a message."""
        self.heard_at, self.asked_at, self.is_unfinished = self._time(), inf, is_unfinished

    def look_below_tls(self) -> None:
        """Note the bytes of an incomplete TLS record, if the system counts them. A record can have 16 KiB."""
        if sys.platform == "linux" and self._below_tls is not None:
            with suppress(OSError, ValueError):  # the socket is closed
                received = self._below_tls.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _RECEIVED.stop)[_RECEIVED]
                if self._received not in (None, received):
                    self.hear()
                self._received = received

    def data_received(self, data: bytes) -> None:
        """Note the time, and pass the bytes on."""
        self._received = None
        if not _is_ping(data):
            self.hear()
        self._inner.data_received(data)

    def eof_received(self) -> bool | None:
        """Pass it on."""
        return self._inner.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        """Pass it on."""
        self._below_tls = None
        self._inner.connection_lost(exc)

    def pause_writing(self) -> None:
        """Pass it on."""
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        """Pass it on."""
        self._inner.resume_writing()


def _is_ping(data: bytes) -> bool:
    """Return whether bytes are one ping or pong. Only proxies send them, also while the peer behind them is dead."""
    if len(data) < 2 or data[0] not in (_PING, _PONG):
        return False
    return len(data) == 2 + (data[1] & ~_MASKED) + (4 if data[1] & _MASKED else 0)
