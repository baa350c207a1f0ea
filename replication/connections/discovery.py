"""Finds replicas of the same cluster on the local network by multicast DNS service discovery (RFC 6762, RFC 6763).

A node announces `_calliope._tcp.local.` with a TXT record of its cluster, replica id and protocol version, and receives
the announcements of other nodes. An announcement only says where to connect: the replica there still has to prove its
identity. A node that listens on the loopback interface is announced only there. A node that listens on all interfaces
is announced on all.

Requires asyncio, because zeroconf does.
"""

import logging
import secrets
from collections import Counter, deque
from collections.abc import Callable, Sequence

import anyio
from anyio.abc import TaskStatus
from zeroconf import IPVersion, ServiceStateChange, Zeroconf
from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

from replication.addresses import joined, parsed
from replication.complaints import printable
from replication.connections.adapters import adapters, announcement, nearest
from replication.errors import ListenError
from replication.transports.handshake import HANDSHAKE_VERSION
from replication.transports.listening import resolved

SERVICE_TYPE = "_calliope._tcp.local."

SERVICES_MAX = 1024
"""How many services to remember, of any cluster. Further ones are ignored."""

RESOLVE_SECONDS = 2.0
"""How long to wait for the address of an announced service."""

RESOLVE_TIMES = 3
"""How often to ask for it: multicast loses packets, and a busy machine answers late."""

TXT_VALUE_BYTES_MAX = 200
"""UTF-8 bytes of a value in the TXT record. Longer values are cut. RFC 6763 allows 255 with the key."""

_log = logging.getLogger("replication.connections.discovery")


class Discovery:
    """Announces this replica, and reports other replicas of its cluster.

    Args:
        cluster: the name of the cluster.
        replica_id: this replica.
        address: where this replica listens ("host:port").
        on_found: called with each address at which a replica of the cluster listens.
        on_lost: called with each address that is no longer announced.
        interfaces: the IP addresses of the interfaces to use; by default those on which the node listens.
    """

    def __init__(
        self,
        cluster: str,
        replica_id: str,
        address: str,
        on_found: Callable[[str], object],
        on_lost: Callable[[str], object],
        *,
        interfaces: Sequence[str] | None = None,
    ) -> None:
        self._host, self._port = parsed(address)
        self._cluster = cluster
        self._replica_id = replica_id
        self._on_found = on_found
        self._on_lost = on_lost
        self._interfaces = None if interfaces is None else list(interfaces)
        self._name = f"{secrets.token_hex(8)}.{SERVICE_TYPE}"
        self._found: dict[str, str] = {}
        self._unresolved: Counter[str] = Counter()
        self._news: deque[tuple[str, ServiceStateChange]] = deque(maxlen=2 * SERVICES_MAX)
        self._has_news = anyio.Event()

    async def run(self, *, task_status: TaskStatus[None] = anyio.TASK_STATUS_IGNORED) -> None:
        """Announce this replica and receive announcements until cancelled. Then withdraw the announcement.

        Raises:
            ListenError: the host name has no address, or an interface does not support multicast.
        """
        try:
            _, place = await resolved(self._host, self._port)
        except OSError as error:
            raise ListenError(self._host, f"discovery needs an IP address: {error}") from None
        announced = announcement(str(place[0]), adapters())
        interfaces = announced.interfaces if self._interfaces is None else self._interfaces
        try:
            zeroconf = AsyncZeroconf(interfaces=interfaces, ip_version=_version_of(interfaces))
        except OSError as error:
            raise ListenError(", ".join(interfaces), f"multicast is not possible there: {error}") from None
        browser = AsyncServiceBrowser(zeroconf.zeroconf, SERVICE_TYPE, handlers=[self._heard])
        try:
            await zeroconf.async_register_service(self._service(announced.hosts))
            task_status.started()
            while True:
                await self._work_off(zeroconf.zeroconf)
        finally:
            with anyio.CancelScope(shield=True):
                await browser.async_cancel()
                await zeroconf.async_unregister_all_services()
                await zeroconf.async_close()

    def _heard(self, zeroconf: Zeroconf, service_type: str, name: str, state_change: ServiceStateChange) -> None:
        if name != self._name:
            self._news.append((name, state_change))
            self._has_news.set()

    async def _work_off(self, zeroconf: Zeroconf) -> None:
        await self._has_news.wait()
        self._has_news = anyio.Event()
        while self._news:
            name, change = self._news.popleft()
            if change is ServiceStateChange.Removed:
                self._forget(name)
            elif name in self._found or len(self._found) < SERVICES_MAX:
                service = AsyncServiceInfo(SERVICE_TYPE, name)
                if await service.async_request(zeroconf, RESOLVE_SECONDS * 1000):
                    self._unresolved.pop(name, None)
                    self._learn(name, self._address_of(service))
                else:
                    self._ask_again(name, change)

    def _ask_again(self, name: str, change: ServiceStateChange) -> None:
        """Ask a service that has not answered again later, a few times."""
        self._unresolved[name] += 1
        if self._unresolved[name] < RESOLVE_TIMES and len(self._unresolved) <= SERVICES_MAX:
            self._news.append((name, change))
        else:
            del self._unresolved[name]

    def _address_of(self, service: AsyncServiceInfo) -> str | None:
        """Return where a service listens, or None if it is this replica or belongs to another cluster."""
        name = service.name
        told = service.properties
        if told.get(b"cluster") != _cut(self._cluster) or told.get(b"replica") == _cut(self._replica_id):
            return None
        if told.get(b"protocol") != str(HANDSHAKE_VERSION).encode():
            _log.warning(
                "a replica of this cluster at %s speaks protocol version %r", printable(name), told.get(b"protocol")
            )
            return None
        hosts = service.parsed_addresses(IPVersion.All)
        return joined(nearest(hosts, adapters()), service.port) if hosts and service.port else None

    def _learn(self, name: str, address: str | None) -> None:
        if address is None or self._found.get(name) == address:
            return
        self._forget(name)
        if address not in self._found.values():
            self._on_found(address)
        self._found[name] = address

    def _forget(self, name: str) -> None:
        address = self._found.pop(name, None)
        # A restarted node announces the same address under a new name: then it is not lost.
        if address is not None and address not in self._found.values():
            self._on_lost(address)

    def _service(self, hosts: list[str]) -> AsyncServiceInfo:
        return AsyncServiceInfo(
            SERVICE_TYPE,
            self._name,
            port=self._port,
            parsed_addresses=hosts,
            properties={
                b"cluster": _cut(self._cluster),
                b"replica": _cut(self._replica_id),
                b"protocol": str(HANDSHAKE_VERSION).encode(),
            },
            server=f"{self._name.partition('.')[0]}.local.",
        )


def _version_of(interfaces: Sequence[str]) -> IPVersion:
    versions = {":" in interface for interface in interfaces}
    return IPVersion.All if len(versions) == 2 else IPVersion.V6Only if True in versions else IPVersion.V4Only


def _cut(value: str) -> bytes:
    return value.encode()[:TXT_VALUE_BYTES_MAX]
