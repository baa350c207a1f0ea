"""`Directory`: what a node knows of the services that are announced on its networks. It does no I/O.

A service is four kinds of DNS records (RFC 6763). They usually arrive in one packet:

    PTR      _calliope._tcp.local. -> the name of the service
    SRV      that name -> a port, and the name of a server
    TXT      that name -> the cluster, the replica id and the protocol version
    A, AAAA  the name of the server -> its addresses

Any device can send any records, without the secret. So every table here has a bound, and drops its oldest entry to
make room. That loses nothing for long: a question lists only the services that are known in full, and all others
answer it with all their records. The browser of zeroconf instead lists each name that it has ever heard. A service
whose address was missed then never answers again, and one name that cannot be encoded ends all its questions.
"""

import logging
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address
from math import inf

from zeroconf import (  # type: ignore[attr-defined]  # its `__all__` lacks the classes of records
    DNSAddress,
    DNSPointer,
    DNSQuestion,
    DNSRecord,
    DNSService,
    DNSText,
    ServiceInfo,
)

from calliope.runtime.recent import Recent
from replication.addresses import joined
from replication.complaints import QUIET_SECONDS, printable
from replication.connections.adapters import Host, Interface, by_distance
from replication.transports.handshake import HANDSHAKE_VERSION

SERVICE_TYPE = "_calliope._tcp.local."

SERVICES_MAX = 256
"""How many services of other clusters to remember, and how many whose records are incomplete."""

FOUND_ADDRESSES_MAX = 256
"""How many addresses of this cluster to remember. Each attempt to connect needs a file descriptor."""

HEARD_HOSTS_MAX = 64
"""How many addresses of one service to choose from."""

TXT_VALUE_BYTES_MAX = 200
"""UTF-8 bytes of a value in the TXT record. Longer values are cut. RFC 6763 allows 255 with the key."""

LIFETIME_SECONDS = 4500
"""How long a service counts after it was last heard: the 75 minutes of RFC 6762, section 10."""

DOUBTED_SECONDS = 120.0
"""How long a service has to answer after its replica has appeared under another name. That is two questions."""

FARTHER_AFTER_SECONDS = 2.0
"""How long the nearest addresses of a replica are dialled alone."""

RESOLVE_TIMES = 3
"""How often to ask for the missing records of a service: multicast loses packets, and a busy machine answers late."""

RESOLVED_AT_ONCE = 8
"""How many incomplete services one packet asks about."""

_A, _PTR, _TXT, _AAAA, _SRV = 1, 12, 16, 28, 33
_INTERNET = 1
_LABEL_BYTES = range(1, 64)
_NAME_BYTES = 253

_log = logging.getLogger("replication.connections.discovery")


@dataclass(slots=True)
class _Parts:
    """The records of a service that have arrived so far."""

    server: str = ""
    port: int = 0
    text: bytes | None = None
    hosts: set[Host] = field(default_factory=set)
    times_asked: int = 0


@dataclass(slots=True)
class _Peer:
    """A service of this cluster. Nothing in it is proven."""

    replica: bytes | None
    nearest: list[str]
    farther: list[str]
    found_at: float
    expires_at: float


def properties_of(cluster: str, replica_id: str) -> dict[bytes, bytes]:
    """Return the content of a replica's TXT record."""
    return {b"cluster": _cut(cluster), b"replica": _cut(replica_id), b"protocol": str(HANDSHAKE_VERSION).encode()}


class Directory:
    """Collects the records of services, and says which addresses to dial and what to ask.

    Args:
        cluster: the name of this node's cluster.
        own_name: the name of this node's service, in lower case.
        adapters: the addresses of this machine.
    """

    def __init__(self, cluster: str, own_name: str, adapters: Sequence[Sequence[Interface]]) -> None:
        self._cluster = _cut(cluster)
        self._own_name = own_name
        self._adapters = adapters
        self._incomplete: Recent[str, _Parts] = Recent(SERVICES_MAX)
        self._strangers: Recent[str, float] = Recent(SERVICES_MAX)  # each with the time at which it expires
        self._peers: dict[str, _Peer] = {}  # in the order in which they were last heard
        self._warned_at = -inf

    @property
    def has_strangers(self) -> bool:
        """Whether a node of another cluster or protocol version is announced."""
        return bool(self._strangers)

    def hear(self, records: Sequence[DNSRecord], ended: Sequence[DNSRecord], now: float) -> bool:
        """Take in what one packet announces and withdraws. Return whether a service was completed or withdrawn."""
        withdrawn = self._names_in(ended)
        for name in withdrawn:
            self._forget(name)
        for name in self._names_in(records):
            if name not in self._incomplete:
                self._incomplete[name] = _Parts()
        if self._incomplete:  # usually not: most packets come from printers and phones
            self._collect(records)
        complete = [name for name, parts in self._incomplete.items() if parts.hosts and parts.text is not None]
        for name in complete:
            self._learn(name, self._incomplete.pop(name), now)
        return bool(withdrawn or complete)

    def expire(self, now: float) -> None:
        """Forget the services that have not been heard for too long."""
        for name in [name for name, expires_at in self._expiry_times().items() if expires_at <= now]:
            self._forget(name)

    def addresses(self, connected: Iterable[str], now: float) -> dict[str, str]:
        """Return the addresses to dial, each with the name of the service that was found there last.

        Args:
            connected: the ids of the replicas that have a connection with this one.
            now: the time.
        """
        reached = {_cut(replica_id) for replica_id in connected}
        wanted: dict[str, str] = {}
        for name, peer in sorted(self._peers.items(), key=lambda item: item[1].found_at):
            # The farther addresses are a last resort: most lead nowhere, and a TLS certificate may not name them.
            needs_farther = peer.replica not in reached and now - peer.found_at >= FARTHER_AFTER_SECONDS
            wanted |= dict.fromkeys(peer.nearest + peer.farther if needs_farther else peer.nearest, name)
        return wanted

    def question(self, now: float) -> tuple[list[DNSQuestion], list[DNSPointer]]:
        """Return the question for all services, and the known answers: the services that need not answer it.

        A service answers again when half of its lifetime is over (RFC 6762, section 7.1).
        """
        seconds_left = {name: int(expires_at - now) for name, expires_at in self._expiry_times().items()}
        seconds_left[self._own_name] = LIFETIME_SECONDS
        known = [
            DNSPointer(SERVICE_TYPE, _PTR, _INTERNET, seconds, name)
            for name, seconds in seconds_left.items()
            if seconds > LIFETIME_SECONDS / 2
        ]
        return [DNSQuestion(SERVICE_TYPE, _PTR, _INTERNET)], known

    def take_follow_ups(self) -> list[DNSQuestion]:
        """Return questions for the missing records of the newest incomplete services, and count them as asked.

        A node sends all its records together, but a gateway between networks may pass on only the name.
        """
        questions = []
        for name, parts in list(self._incomplete.items())[-RESOLVED_AT_ONCE:]:
            parts.times_asked += 1
            if parts.times_asked > RESOLVE_TIMES:
                del self._incomplete[name]
                continue
            questions += [DNSQuestion(name, kind, _INTERNET) for kind in (_SRV, _TXT)]
            if parts.server:
                questions += [DNSQuestion(parts.server, kind, _INTERNET) for kind in (_A, _AAAA)]
        return questions

    def _names_in(self, records: Sequence[DNSRecord]) -> list[str]:
        """Return the valid names of other nodes' services that records point to."""
        names = [each.alias.lower() for each in records if isinstance(each, DNSPointer) and each.key == SERVICE_TYPE]
        of_our_type = [name for name in names if name.partition(".")[2] == SERVICE_TYPE]
        return [name for name in of_our_type if name != self._own_name and _is_valid(name)]

    def _collect(self, records: Sequence[DNSRecord]) -> None:
        """Add records to the incomplete services that they belong to."""
        hosts_of: defaultdict[str, list[Host]] = defaultdict(list)
        for record in records:
            parts = self._incomplete.get(record.key)
            if isinstance(record, DNSAddress) and _can_be_dialled(host := ip_address(record.address)):
                hosts_of[record.key].append(host)
            elif parts and isinstance(record, DNSText):
                parts.text = record.text
            elif parts and isinstance(record, DNSService) and record.port and _is_valid(record.server.lower()):
                parts.server, parts.port = record.server.lower(), record.port
        for parts in self._incomplete.values():
            if parts.server in hosts_of:
                parts.hosts.update(hosts_of[parts.server][: HEARD_HOSTS_MAX - len(parts.hosts)])

    def _learn(self, name: str, parts: _Parts, now: float) -> None:
        told = ServiceInfo(SERVICE_TYPE, self._own_name, properties=parts.text or b"").properties
        earlier = self._peers.pop(name, None)
        self._strangers.pop(name, None)
        if not self._is_peer(name, told, now):
            self._strangers[name] = now + LIFETIME_SECONDS
            return
        replica = told.get(b"replica")
        if earlier is None:
            self._doubt(replica, now)
        nearest, farther = by_distance(parts.hosts, self._adapters)
        self._peers[name] = _Peer(
            replica,
            [joined(host, parts.port) for host in nearest],
            [joined(host, parts.port) for host in farther],
            found_at=now if earlier is None else earlier.found_at,
            expires_at=now + LIFETIME_SECONDS,
        )
        while sum(len(peer.nearest) + len(peer.farther) for peer in self._peers.values()) > FOUND_ADDRESSES_MAX:
            del self._peers[next(iter(self._peers))]

    def _is_peer(self, name: str, told: dict[bytes, bytes | None], now: float) -> bool:
        """Return whether to dial a service. One with this replica's own id is dialled too: the handshake reports it."""
        if told.get(b"cluster") != self._cluster:
            return False
        version = told.get(b"protocol")
        if version == str(HANDSHAKE_VERSION).encode():
            return True
        if now - self._warned_at >= QUIET_SECONDS:
            self._warned_at = now
            _log.warning("a replica of this cluster at %s speaks protocol version %r", printable(name), version)
        return False

    def _doubt(self, replica: bytes | None, now: float) -> None:
        """Let the earlier services of a replica expire soon, unless they answer again.

        A node that was killed, or has lost its address, could not withdraw its service. Another device may get that
        address.
        """
        for peer in self._peers.values():
            if peer.replica == replica:
                peer.expires_at = min(peer.expires_at, now + DOUBTED_SECONDS)

    def _expiry_times(self) -> dict[str, float]:
        return {**self._strangers, **{name: peer.expires_at for name, peer in self._peers.items()}}

    def _forget(self, name: str) -> None:
        self._incomplete.pop(name, None)
        self._strangers.pop(name, None)
        self._peers.pop(name, None)


def _is_valid(name: str) -> bool:
    """Return whether a question can contain a name. Bytes that are not UTF-8 grow threefold when they are decoded."""
    labels = name.removesuffix(".").split(".")
    fits = len(name.encode()) <= _NAME_BYTES and all(len(label.encode()) in _LABEL_BYTES for label in labels)
    return fits and name.isprintable()


def _can_be_dialled(host: Host) -> bool:
    needs_zone = host.version == 6 and host.is_link_local
    return not (host.is_unspecified or host.is_multicast or needs_zone)


def _cut(value: str) -> bytes:
    return value.encode()[:TXT_VALUE_BYTES_MAX]
