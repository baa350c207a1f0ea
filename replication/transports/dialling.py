"""Open WebSockets to other replicas, with TCP connections that can be ended at once."""

import socket
import ssl

import aiohttp
from aiohttp.abc import ResolveResult

from calliope.runtime.recent import Recent
from replication.addresses import PeerAddress, joined
from replication.transports.framing import FRAME_BYTES_MAX

NAMES_MAX = 1024
"""For how many names the next address to dial is remembered."""


class _InTurn(aiohttp.ThreadedResolver):
    """Begins each lookup with the next address of the name, because each address may lead to another replica."""

    def __init__(self) -> None:
        super().__init__()
        self._turns: Recent[tuple[str, int], int] = Recent(NAMES_MAX)

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        # Sorted, because name servers shuffle their answers.
        found = sorted(await super().resolve(host, port, family), key=lambda one: (one["family"], one["host"]))
        turn = self._turns.get((host, port), 0) % max(1, len(found))
        self._turns[host, port] = turn + 1
        return found[turn:] + found[:turn]


class DialledSocket(aiohttp.ClientWebSocketResponse):
    """A WebSocket whose TCP connection can be ended at once."""

    def abort(self) -> None:
        """End the TCP connection without a closing handshake."""
        connection = self._response.connection
        if connection is not None and connection.transport is not None:
            connection.transport.abort()
        self._response.close()


class Dialling:
    """Opens connections to other replicas.

    Args:
        path: the HTTP path for an address that names none.
        tls: the TLS context for peers that use TLS; None: plain TCP, and the authorities of the system for wss://.
        closing_seconds: how long a peer may take to answer a closing handshake.
    """

    def __init__(self, path: str, tls: ssl.SSLContext | None, closing_seconds: float) -> None:
        self._path = path
        self.tls = tls
        self._closing_seconds = closing_seconds
        self._session: aiohttp.ClientSession | None = None

    async def dialled(self, address: PeerAddress) -> DialledSocket:
        """Return a WebSocket to the replica that listens at an address.

        Raises:
            aiohttp.ClientError, OSError: no connection could be made.
        """
        scheme = address.scheme or ("ws" if self.tls is None else "wss")
        dialled = await self._dialler().ws_connect(
            f"{scheme}://{joined(address.host, address.port)}{address.path or self._path}",
            ssl=True if self.tls is None else self.tls,
            max_msg_size=FRAME_BYTES_MAX + 1,
            timeout=aiohttp.ClientWSTimeout(ws_close=self._closing_seconds),
        )
        assert isinstance(dialled, DialledSocket)
        return dialled

    async def aclose(self) -> None:
        """Close the HTTP session. No connection can be made afterwards."""
        if self._session is not None:
            await self._session.close()

    def _dialler(self) -> aiohttp.ClientSession:
        if self._session is None:
            stays = aiohttp.TraceConfig()
            stays.on_request_redirect.append(_refuse_to_follow)
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(limit=0, force_close=True, resolver=_InTurn(), use_dns_cache=False),
                ws_response_class=DialledSocket,
                trace_configs=[stays],
            )
        return self._session


async def _refuse_to_follow(session: object, context: object, redirected: aiohttp.TraceRequestRedirectParams) -> None:
    """Reject a redirect: it could lead to another machine, or to a server without TLS."""
    raise aiohttp.ClientError(f"it redirects to {redirected.response.headers.get('Location', '')!r:.100}")
