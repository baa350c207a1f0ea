"""Finds replicas of the same cluster on the local network by multicast DNS service discovery (RFC 6762, RFC 6763).

A node announces `_calliope._tcp.local.` with a TXT record of its cluster, replica id and protocol version, and receives
the announcements of other nodes. An announcement only says where to connect: the replica there still has to prove its
identity. A node that listens on the loopback interface is announced only there. A node that listens on all interfaces
is announced on all.

Two nodes that can reach each other must be connected within two minutes, whatever happened before. Two habits do that:

* When the addresses or adapters of this machine change, discovery begins again: with new sockets, an empty directory
  and a new name. So the addresses behind a name never change, and a peer that knows the name need not hear it again.
* A node asks about once a minute, for changes that no machine can see, such as a switch that starts late.

Requires asyncio, because zeroconf does.
"""

import asyncio
import logging
import random
import secrets
from collections.abc import Callable, Iterable, Sequence
from contextlib import AsyncExitStack, suppress
from itertools import count

import anyio
from anyio.abc import TaskStatus
from zeroconf import DNSRecord, ServiceInfo  # type: ignore[attr-defined]  # its `__all__` lacks the classes of records

from calliope.flow.operators.retrying import Backoff
from calliope.runtime.background_tasks import single_error
from calliope.runtime.threads import run_in_thread
from replication.addresses import is_loopback, parsed
from replication.connections.adapters import Network, present_network
from replication.connections.directory import LIFETIME_SECONDS, SERVICE_TYPE, Directory, properties_of
from replication.connections.multicast import Multicast, announcing
from replication.errors import ListenError
from replication.transports.listening import resolved

LOOK_SECONDS = 2.0
"""How often to look whether the networks of this machine have changed. Each system reports that in another way."""

REPORT_SECONDS = 0.2
"""The shortest pause between two changes of the dialled addresses, however fast announcements arrive."""

ASKING = Backoff(first_seconds=1.25, longest_seconds=55.0, jitter=0.2)
"""Pauses between questions. RFC 6762, section 5.2, lets them double up to an hour, and nodes would stay apart for that
long. So they stop growing below a minute, as in Syncthing and Serf, and two questions fit into two minutes. A question
lists the services that are known, so usually none answers. Regular announcements are forbidden (section 8.3)."""

_INTERFACES_PER_SOCKET = 20
"""By default, Linux lets a socket join a multicast group on this many interfaces. A Docker host may have more."""

_log = logging.getLogger("replication.connections.discovery")


class Discovery:
    """Announces this replica, and reports other replicas of its cluster.

    Args:
        cluster: the name of the cluster.
        replica_id: this replica.
        address: where this replica listens ("host:port").
        on_found: called with each address at which a replica of the cluster listens, and again if a node announces
            itself there anew.
        on_lost: called with each address that need not be dialled any more.
        interfaces: the IP addresses of the interfaces to use; by default those on which the node listens.
        connected: returns the ids of the replicas that have a connection with this one.
        on_change: called when `search_report` has changed.

    Attributes:
        search_report: what this node has tried, in words, for the case that it has found no peer.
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
        connected: Callable[[], Iterable[str]] = tuple,
        on_change: Callable[[], None] = lambda: None,
    ) -> None:
        self._host, self._port = parsed(address)
        self._cluster = cluster
        self._replica_id = replica_id
        self._on_found = on_found
        self._on_lost = on_lost
        self._interfaces = None if interfaces is None else list(interfaces)
        self._connected = connected
        self._on_change = on_change
        self._reported: dict[str, str] = {}  # each address with the name of its service
        self._has_news = asyncio.Event()
        self._has_started = False
        self.search_report = ""

    async def run(self, *, task_status: TaskStatus[None] = anyio.TASK_STATUS_IGNORED) -> None:
        """Announce this replica and receive announcements until cancelled. Then withdraw the announcement.

        Raises:
            ListenError: at the start, the host name has no address, or an interface does not support multicast.
        """
        try:
            _, place = await resolved(self._host, self._port)
        except OSError as error:
            raise ListenError(self._host, f"discovery needs an IP address: {error}") from None
        failures = 0
        while True:
            try:
                await self._take_part(str(place[0]), task_status)
                failures = 0
            except (ListenError, OSError) as error:
                if not self._has_started:
                    raise
                # The network may still be changing, and the node works without discovery.
                failures += 1
                _log.log(logging.INFO if failures == 1 else logging.DEBUG, "discovery will try again: %s", error)
                self._set_search_report(f"this node cannot search the local network: {error}")
                await anyio.sleep(ASKING.pause_seconds(failures, random.random()))

    async def _take_part(self, host: str, task_status: TaskStatus[None]) -> None:
        """Announce, ask and receive on the present networks. Return when they have changed."""
        network = await self._look(host)
        service = self._service(network.hosts)
        directory = Directory(self._cluster, service.name, network.adapters)

        def hear(records: Sequence[DNSRecord], ended: Sequence[DNSRecord]) -> None:
            # Zeroconf calls this outside of any task, where the functions of anyio may find no event loop.
            if directory.hear(records, ended, asyncio.get_running_loop().time()):
                self._has_news.set()

        async with AsyncExitStack() as stack:
            sockets = [
                await stack.enter_async_context(announcing(service, interfaces, hear))
                for interfaces in _by_socket(network.interfaces)
            ]
            _log.info("this replica is announced from %s", ", ".join(network.interfaces) or "no address")
            self._report(directory, network)
            if not self._has_started:
                self._has_started = True
                task_status.started()
            with single_error():
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(_keep_asking, directory, sockets)
                    tasks.start_soon(self._report_news, directory, network)
                    await self._until_changed(host, network, directory, sockets)
                    tasks.cancel_scope.cancel()

    async def _until_changed(self, host: str, network: Network, directory: Directory, sockets: list[Multicast]) -> None:
        """Return when the networks have changed. Until then, do what becomes due with time."""
        while True:
            await anyio.sleep(LOOK_SECONDS)
            with suppress(OSError):  # for example too many open files; the present sockets still work
                if await self._look(host) != network:
                    return
            directory.expire(anyio.current_time())
            self._report(directory, network)
            if questions := directory.take_follow_ups():
                for each in sockets:
                    each.ask(questions)

    async def _look(self, host: str) -> Network:
        # In a thread, because a machine with many containers has hundreds of adapters.
        return await run_in_thread(present_network, host, self._interfaces)

    async def _report_news(self, directory: Directory, network: Network) -> None:
        while True:
            await self._has_news.wait()
            self._has_news.clear()
            self._report(directory, network)
            await anyio.sleep(REPORT_SECONDS)

    def _report(self, directory: Directory, network: Network) -> None:
        """Tell the node what has changed since the last call."""
        wanted = directory.addresses(self._connected(), anyio.current_time())
        for address in self._reported.keys() - wanted.keys():
            self._on_lost(address)
        for address, name in wanted.items():
            if self._reported.get(address) != name:
                self._on_found(address)
        self._reported = wanted
        self._set_search_report(f"this node has found no peer: {self._tried(directory, network)}")

    def _tried(self, directory: Directory, network: Network) -> str:
        places = ", ".join(network.interfaces)
        if all(map(is_loopback, network.interfaces)):
            searched = "searches only this machine" if places else "cannot search"
            return f"it listens on no network that is up, so it {searched} for the cluster {self._cluster!r}"
        asked = f"it asks for the cluster {self._cluster!r} by multicast DNS from {places}"
        if directory.has_strangers:
            return f"{asked}, and only nodes of other clusters or protocol versions have answered"
        return f"{asked}, and no node has answered; if one runs, check that UDP port 5353 and multicast are allowed"

    def _set_search_report(self, report: str) -> None:
        if report != self.search_report:
            self.search_report = report
            self._on_change()

    def _service(self, hosts: list[str]) -> ServiceInfo:
        name = secrets.token_hex(8)
        return ServiceInfo(
            SERVICE_TYPE,
            f"{name}.{SERVICE_TYPE}",
            port=self._port,
            parsed_addresses=hosts,
            properties=properties_of(self._cluster, self._replica_id),
            server=f"{name}.local.",
            other_ttl=LIFETIME_SECONDS,
        )


async def _keep_asking(directory: Directory, sockets: list[Multicast]) -> None:
    await anyio.sleep(random.uniform(0.02, 0.12))  # devices that start together must not ask together (section 5.2)
    for asked in count(1):
        for each in sockets:
            each.ask(*directory.question(anyio.current_time()))
        await anyio.sleep(ASKING.pause_seconds(asked, random.random()))


def _by_socket(interfaces: Sequence[str]) -> list[list[str]]:
    """Divide interfaces into groups that one socket can receive from: each has one IP version, and none is empty."""
    versions = [each for each in interfaces if ":" not in each], [each for each in interfaces if ":" in each]
    return [
        group[start : start + _INTERFACES_PER_SOCKET]
        for group in versions
        for start in range(0, len(group), _INTERFACES_PER_SOCKET)
    ]
