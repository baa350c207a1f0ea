"""Connections through an HTTP proxy, each in a tunnel that CONNECT opens.

aiohttp's own proxy support does not fit. For ws:// it sends a plain request, from which many proxies drop the upgrade.
And it checks an https:// proxy with the peer's TLS context, which usually trusts only the cluster's authority.
"""

import asyncio
import re
import ssl
from contextlib import suppress
from functools import cache, partial

import aiohttp
from aiohttp.client_proto import ResponseHandler
from aiohttp.tracing import Trace

from calliope.runtime.threads import run_in_thread
from replication.addresses import joined
from replication.complaints import printable
from replication.transports.lookups import addresses_of, host_of
from replication.transports.proxies import Proxy

ANSWER_BYTES_MAX = 64 * 1024
"""The limit for the status line and the headers of a proxy's answer."""

_STATUS = re.compile(rb"HTTP/1\.[01] (\d{3})\b ?([^\r\n]*)")
_END_OF_HEAD = re.compile(rb"\r?\n\r?\n")
_OFFERED = re.compile(rb"^proxy-authenticate: *([\w-]+)", re.IGNORECASE | re.MULTILINE)


class ProxyError(aiohttp.ClientError):
    """No tunnel to a peer could be opened.

    Attributes:
        needs_a_person: whether credentials or certificates are wrong, so that another attempt will fail too.
    """

    def __init__(self, proxy: Proxy, reason: str, *, needs_a_person: bool = False) -> None:
        super().__init__(f"the proxy {proxy} {printable(reason)}")
        self.needs_a_person = needs_a_person


class Tunnels(aiohttp.BaseConnector):
    """Makes each connection of an HTTP session through a proxy."""

    def __init__(self, proxy: Proxy) -> None:
        super().__init__(limit=0, force_close=True)
        self._proxy = proxy

    async def _create_connection(
        self, req: aiohttp.ClientRequest, traces: list[Trace], timeout: aiohttp.ClientTimeout
    ) -> ResponseHandler:
        loop, host, port = asyncio.get_running_loop(), req.url.raw_host or "", req.url.port or 0
        tunnel = await _tunnel(self._proxy, joined(host, port))
        try:
            handler = ResponseHandler(loop)
            if req.is_ssl():
                handler.connection_made(await self._encrypted(tunnel, handler, host, req.ssl))
            else:
                tunnel.set_protocol(handler)
                handler.connection_made(tunnel)
        except BaseException:
            tunnel.abort()
            raise
        return handler

    async def _encrypted(
        self, tunnel: asyncio.Transport, handler: ResponseHandler, host: str, tls: object
    ) -> asyncio.Transport:
        context = tls if isinstance(tls, ssl.SSLContext) else await _authorities_of_the_system()
        try:
            encrypted = await asyncio.get_running_loop().start_tls(
                tunnel, handler, context, server_hostname=host.removesuffix(".")
            )
        except ssl.SSLCertVerificationError as error:
            raise ProxyError(
                self._proxy,
                f"leads to a certificate that is not trusted: {error.verify_message.removesuffix('.')}. If the proxy "
                "inspects TLS, add its authority to tls_client, or have this peer exempted from the inspection",
                needs_a_person=True,
            ) from None
        except OSError as error:
            raise ProxyError(self._proxy, f"opened a tunnel, but TLS failed in it: {error!r}") from None
        if encrypted is None:
            raise ProxyError(self._proxy, "closed the tunnel")
        return encrypted


class _Answer(asyncio.Protocol):
    """Reads the head of a proxy's answer. `head` is empty if the connection ended first."""

    def __init__(self) -> None:
        self.head: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._arrived = b""

    def data_received(self, data: bytes) -> None:
        if self.head.done():
            return  # the page of an error: in a tunnel, the peer waits for our first bytes
        self._arrived += data
        if end := _END_OF_HEAD.search(self._arrived):
            self.head.set_result(self._arrived[: end.start()])
        elif len(self._arrived) > ANSWER_BYTES_MAX:
            self.head.set_result(b"")

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.head.done():
            self.head.set_result(b"")


async def _connected(proxy: Proxy, context: ssl.SSLContext | None) -> tuple[asyncio.Transport, _Answer]:
    """Connect to the first address of a proxy that accepts it."""
    name = proxy.host if context else None
    connect = partial(asyncio.get_running_loop().create_connection, _Answer, ssl=context, server_hostname=name)
    *hosts, last = [host_of(place) for _, place in await addresses_of(proxy.host, proxy.port)]
    for host in hosts:
        with suppress(OSError):
            return await connect(host, proxy.port)
    return await connect(last, proxy.port)


async def _tunnel(proxy: Proxy, target: str) -> asyncio.Transport:
    """Return a connection that a proxy passes on to "host:port"."""
    context = await _authorities_of_the_system() if proxy.uses_tls else None
    try:
        tunnel, answer = await _connected(proxy, context)
    except ssl.SSLError as error:
        reason = f"fails the TLS handshake: {error}. Most proxies are reached at http://, also in HTTPS_PROXY"
        raise ProxyError(proxy, reason, needs_a_person=True) from None
    except (OSError, UnicodeError) as error:
        raise ProxyError(proxy, f"cannot be reached: {error}") from None
    try:
        authorization = f"Proxy-Authorization: {proxy.authorization}\r\n" if proxy.authorization else ""
        tunnel.write(f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{authorization}\r\n".encode())
        _check_answer(proxy, target, await answer.head)
        if tunnel.is_closing():
            raise ProxyError(proxy, "closed the tunnel")
    except BaseException:
        tunnel.abort()
        raise
    return tunnel


def _check_answer(proxy: Proxy, target: str, head: bytes) -> None:
    status = _STATUS.match(head)
    if status is None:
        raise ProxyError(proxy, "gives no HTTP answer to CONNECT")
    code, phrase = int(status[1]), status[2][:100].decode("latin-1")
    if code in (401, 407):  # Tinyproxy answers a wrong password with 401
        raise ProxyError(proxy, _why_not_authenticated(proxy, head), needs_a_person=True)
    if not 200 <= code < 300:
        hint = "; many proxies allow only port 443" if code == 403 and not target.endswith(":443") else ""
        raise ProxyError(proxy, f"opens no tunnel to {target}: {code} {phrase}{hint}")


def _why_not_authenticated(proxy: Proxy, head: bytes) -> str:
    offered = sorted({scheme[:20].decode() for scheme in _OFFERED.findall(head)})[:5]
    if offered and "basic" not in map(str.lower, offered):
        return (
            f"asks for {' or '.join(offered)} authentication, and only Basic is supported. Run a local proxy that "
            "logs in for you, such as Px or cntlm"
        )
    if proxy.authorization:
        return "refuses the user and the password. Correct them in its URL, and write % as %25"
    return "asks for credentials. Put user:password@ before the host in its URL"


async def _authorities_of_the_system() -> ssl.SSLContext:
    return await run_in_thread(_default_context)  # the first call reads all certificates from disk


_default_context = cache(ssl.create_default_context)
