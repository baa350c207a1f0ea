"""On which simulated adapters a node is announced, and which address of a peer is dialled. Nothing is sent."""

from ipaddress import ip_address, ip_interface

import ifaddr
import pytest

from replication.connections.adapters import (
    HOSTS_MAX,
    Announcement,
    addresses_of,
    announcement,
    by_distance,
    present_network,
)


def adapter(*addresses: str):
    return [ip_interface(address) for address in addresses]


LOOPBACK = adapter("127.0.0.1/8", "::1/128")
LAN = adapter("192.168.1.5/24", "fd00::5/64")
VPN = adapter("10.8.0.2/24")
CONTAINERS = adapter("172.17.0.1/16")
IPV6_ONLY = adapter("fd00:1::5/64")
MACHINE = [LOOPBACK, LAN, VPN]


@pytest.mark.parametrize(
    ("listened_on", "found", "interfaces", "hosts"),
    [
        ("127.0.0.1", MACHINE, ["127.0.0.1"], ["127.0.0.1"]),
        ("127.0.1.1", MACHINE, ["127.0.0.1"], ["127.0.1.1"]),
        ("::1", MACHINE, ["127.0.0.1"], ["::1"]),
        ("192.168.1.5", MACHINE, ["192.168.1.5"], ["192.168.1.5"]),
        ("fd00::5", MACHINE, ["192.168.1.5", "fd00::5"], ["fd00::5"]),
        ("0.0.0.0", MACHINE, ["192.168.1.5", "10.8.0.2"], ["192.168.1.5", "10.8.0.2"]),
        ("::", MACHINE, ["192.168.1.5", "fd00::5", "10.8.0.2"], ["192.168.1.5", "fd00::5", "10.8.0.2"]),
        ("::", [LOOPBACK, IPV6_ONLY], ["fd00:1::5"], ["fd00:1::5"]),
        ("0.0.0.0", [LOOPBACK], ["127.0.0.1"], ["127.0.0.1"]),
        ("203.0.113.9", MACHINE, ["127.0.0.1", "192.168.1.5", "10.8.0.2"], ["203.0.113.9"]),
    ],
)
def test_a_node_is_announced_on_the_adapters_that_it_listens_on(listened_on, found, interfaces, hosts):
    assert announcement(listened_on, found) == Announcement(interfaces, hosts)


@pytest.mark.parametrize(
    ("hosts", "nearest", "farther"),
    [
        (["10.9.0.7", "192.168.1.6"], ["192.168.1.6"], ["10.9.0.7"]),
        (["192.168.1.6", "10.8.0.3"], ["10.8.0.3", "192.168.1.6"], []),
        (["172.17.0.1", "192.168.1.6"], ["192.168.1.6"], []),
        (["172.17.0.1", "203.0.113.9"], ["203.0.113.9"], []),
        (["192.168.1.5", "10.8.0.2"], ["10.8.0.2"], []),
        (["2001:db8::1", "fd00::6"], ["fd00::6"], ["2001:db8::1"]),
        (["fd00::6", "192.168.1.6"], ["192.168.1.6"], ["fd00::6"]),
    ],
)
def test_a_peer_is_dialled_first_at_the_addresses_that_most_likely_lead_to_it(hosts, nearest, farther):
    assert by_distance(map(ip_address, hosts), [*MACHINE, CONTAINERS]) == (nearest, farther)


def test_many_other_addresses_do_not_displace_the_one_in_our_network():
    hosts = [*(f"172.{number}.0.1" for number in range(18, 40)), "192.168.1.6"]
    nearest, farther = by_distance(map(ip_address, hosts), MACHINE)
    assert (nearest, len(farther)) == (["192.168.1.6"], HOSTS_MAX - 1)


def test_adapters_are_read_without_link_local_ipv6():
    ips = [
        ifaddr.IP("192.168.1.5", 24, "eth0"),
        ifaddr.IP(("fd00::5", 0, 0), 64, "eth0"),
        ifaddr.IP(("fe80::5", 0, 2), 64, "eth0"),
    ]
    assert addresses_of(ifaddr.Adapter("eth0", "eth0", ips)) == LAN


def test_a_node_that_has_lost_its_only_address_is_not_announced_on_other_networks():
    assert present_network("203.0.113.9").interfaces == []
