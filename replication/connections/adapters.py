"""The network adapters of this machine. They decide where to announce a node, and which addresses of a peer to dial."""

import errno
import socket
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Interface, ip_address, ip_interface

import ifaddr

Host = IPv4Address | IPv6Address
Interface = IPv4Interface | IPv6Interface

HOSTS_MAX = 8
"""How many addresses of one peer to dial."""

_MULTICAST_DNS = ("224.0.0.251", 5353)
_UNAVAILABLE = (errno.EADDRNOTAVAIL, errno.ENETDOWN, errno.ENETUNREACH, errno.ENODEV)


@dataclass(frozen=True, slots=True)
class Announcement:
    """Where to announce a node.

    Attributes:
        interfaces: the addresses of the adapters that carry the multicast.
        hosts: the IP addresses at which the node listens.
    """

    interfaces: list[str]
    hosts: list[str]


@dataclass(frozen=True, slots=True)
class Network:
    """The networks of a node at one moment. Two are equal if the same sockets and the same announcement serve both.

    Attributes:
        interfaces: the addresses of the adapters that can send multicast now.
        hosts: the IP addresses at which the node listens.
        indexes: the system's numbers of those adapters. An adapter that is plugged in again may get its old address,
            but it has a new number, and has left the multicast group.
        adapters: the addresses of all adapters.
    """

    interfaces: list[str]
    hosts: list[str]
    indexes: list[int | None]
    adapters: list[list[Interface]] = field(compare=False)


def present_network(listened_on: str, interfaces: Sequence[str] | None = None) -> Network:
    """Read the adapters of this machine.

    Args:
        listened_on: the IP address at which the node listens.
        interfaces: the addresses of the adapters to use; by default those on which the node listens.

    Raises:
        OSError: the system cannot list its adapters, for example because too many files are open.
    """
    found = [(adapter.index, addresses) for adapter in ifaddr.get_adapters() if (addresses := addresses_of(adapter))]
    adapters = [addresses for _, addresses in found]
    announced = announcement(listened_on, adapters)
    if interfaces is None:
        # A node that has lost the one address at which it listens must not appear on other networks instead.
        interfaces = announced.interfaces if _is_usable(listened_on, for_multicast=False) else []
    usable = [interface for interface in interfaces if can_send(interface)]
    indexes = [index for index, addresses in found if any(str(address.ip) in usable for address in addresses)]
    return Network(usable, announced.hosts, indexes, adapters)


def addresses_of(adapter: ifaddr.Adapter) -> list[Interface]:
    """Return the addresses of an adapter, except link-local IPv6 addresses, which need a zone to be dialled."""
    addresses = [
        ip_interface(f"{ip.ip if isinstance(ip.ip, str) else ip.ip[0]}/{ip.network_prefix}") for ip in adapter.ips
    ]
    return [address for address in addresses if address.version == 4 or not address.is_link_local]


def can_send(interface: str) -> bool:
    """Return whether multicast can leave from an address of this machine. The check sends nothing.

    The system also lists the address of an adapter that is down, and a new IPv6 address that it is still checking.
    """
    return _is_usable(interface, for_multicast=True)


def _is_usable(host: str, *, for_multicast: bool) -> bool:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
            if for_multicast and family == socket.AF_INET and not ip_address(host).is_loopback:
                probe.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(host))
                probe.connect(_MULTICAST_DNS)
    except OSError as error:
        return error.errno not in _UNAVAILABLE  # other errors say nothing about the adapter
    return True


def announcement(listened_on: str, found: Sequence[Sequence[Interface]]) -> Announcement:
    """Return where to announce a node.

    Args:
        listened_on: the IP address at which the node listens; 0.0.0.0 and :: mean all addresses.
        found: the adapters of this machine.
    """
    host = ip_address(listened_on)
    versions = {4, host.version}  # a socket that listens on :: accepts IPv4 connections too
    if host.is_unspecified:
        chosen = [adapter for adapter in found if not adapter[0].is_loopback] or found
        hosts = [str(address.ip) for adapter in chosen for address in adapter if address.version in versions]
    elif host.is_loopback:  # also 127.0.1.1, which no adapter lists
        chosen, hosts = [adapter for adapter in found if adapter[0].is_loopback], [str(host)]
    else:
        own = [adapter for adapter in found if any(address.ip == host for address in adapter)]
        chosen, hosts = own or found, [str(host)]
    return Announcement([each for adapter in chosen for each in _multicast(adapter, host)], hosts)


def _multicast(adapter: Sequence[Interface], listened_on: Host) -> list[str]:
    """Return the addresses that carry an adapter's multicast, at most one of each IP version.

    IPv4 multicast announces IPv6 addresses as well, and works on loopback, where IPv6 multicast does not. But a peer
    without an IPv4 address does not hear it, so a node that such a peer can dial uses both.
    """
    first_of_version = {address.version: str(address.ip) for address in reversed(adapter)}
    carriers = [first_of_version[version] for version in sorted(first_of_version)]
    return carriers if listened_on.version == 6 and not adapter[0].is_loopback else carriers[:1]


def by_distance(hosts: Iterable[Host], found: Sequence[Sequence[Interface]]) -> tuple[list[str], list[str]]:
    """Return the addresses of a peer that most likely reach it, and the others that may. Together at most `HOSTS_MAX`.

    Addresses in a network of this machine come first, and IPv4 before IPv6. Nothing shows which of several such
    addresses works: a VPN may keep its clients apart.

    An address of this machine may also be one of the peer: hosts of containers all give their bridge the same address.
    So it counts only if the peer has no other address, which means that the peer runs on this machine.

    Args:
        hosts: the IP addresses that the peer announces; at least one.
        found: the adapters of this machine.
    """
    own = [address for adapter in found for address in adapter]

    def distance(host: Host) -> tuple[bool, int]:
        return not any(host in interface.network for interface in own), host.version

    ordered = sorted(hosts, key=lambda host: (distance(host), host.packed))
    own_hosts = {interface.ip for interface in own}
    chosen = [host for host in ordered if host not in own_hosts][:HOSTS_MAX] or ordered[:1]
    least = distance(chosen[0])
    nearest = [str(host) for host in chosen if distance(host) == least]
    return nearest, [str(host) for host in chosen[len(nearest) :]]
