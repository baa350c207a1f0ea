"""Nodes with `discover=True` meet by real multicast, each on a host of its own."""

import select
import sys
from pathlib import Path

import pytest

from tests.helpers.announcements import FOREVER, PTR, TXT, query, record, response, service, service_name
from tests.helpers.manual import programs_in
from tests.integration.lan.network import Host, Lan
from tests.integration.releases.driver import LAST_RELEASE, PATIENCE_SECONDS, checked_out

pytestmark = pytest.mark.soak

RULE_SECONDS = 120


def two_hosts(lan: Lan, *, forwards: bool = True) -> list[Host]:
    switch = lan.switch()
    return [lan.host(f"till-{n}").plug(switch, f"192.0.2.{n}/24", forwards=forwards) for n in (1, 2)]


def send(gadget: Host, packets: list[bytes], port: int = 5353) -> None:
    sender = gadget.start(sys.executable, Path(__file__).with_name("gadget.py"), "192.0.2.99", port)
    sender.communicate("".join(f"{packet.hex()}\n" for packet in packets), PATIENCE_SECONDS)
    assert sender.returncode == 0


def test_a_node_says_what_it_has_tried_until_it_finds_a_peer(lan):
    switch = lan.switch()
    host = lan.host("till").plug(switch)
    till = host.node()
    assert till.do("status") == (
        "offline: this node has found no peer: it listens on no network that is up, so it searches only this machine "
        "for the cluster 'shop'"
    )

    host.set_addresses("192.0.2.1/24")
    asked = "offline: this node has found no peer: it asks for the cluster 'shop' by multicast DNS from 192.0.2.1, and "
    assert lan.within(10, lambda: till.do("status").startswith(f"{asked}no node has answered"))

    lan.host("misspelt").plug(switch, "192.0.2.2/24").node(cluster="shpo")
    assert lan.within(RULE_SECONDS, lambda: till.do("status").startswith(f"{asked}only nodes of other clusters"))

    host.ip("link set eth0 down")
    assert lan.within(10, lambda: "no network that is up, so it cannot search" in till.do("status"))
    assert till.warnings() == []


def test_strangers_meet_when_their_switch_starts_after_hours_although_their_adapters_were_replaced(lan):
    hosts = two_hosts(lan, forwards=False)
    one, two = (host.node() for host in hosts)
    lan.pass_time(10, steps=5)
    switch = lan.switch()
    for number, host in enumerate(hosts, 1):  # between two looks, and with the same address
        host.plug(switch, f"192.0.2.{number}/24", forwards=False)
    lan.pass_time(3 * 3600, steps=40)
    for host in hosts:
        host.forward(forwards=True)

    assert lan.meet_within(RULE_SECONDS, one, two)


def test_a_node_with_only_ipv6_meets_one_with_both_versions(lan):
    switch = lan.switch()
    both = lan.host("both").plug(switch, "192.0.2.1/24", "2001:db8::1/64 nodad").node(listen="[::]:0")
    host = lan.host("modern").plug(switch)
    modern = host.node(listen="[::]:0")
    lan.pass_time(1)
    host.set_addresses("2001:db8::2/64")  # unusable for a second or two, while the kernel looks for a duplicate

    assert lan.meet_within(RULE_SECONDS, both, modern)
    assert both.warnings() == modern.warnings() == []


def test_nodes_meet_at_farther_addresses_if_a_vpn_keeps_the_nearest_apart(lan):
    switch = lan.switch()
    hosts = [lan.host(f"laptop-{n}").plug(switch, f"192.0.2.{n}/32") for n in (1, 2)]
    for number, host in enumerate(hosts, 1):
        host.ip("route add 192.0.2.0/24 dev eth0")
        host.plug(lan.switch(), f"203.0.113.{number}/24", adapter="tun0")

    assert lan.meet_within(RULE_SECONDS, *(host.node() for host in hosts))


def test_a_node_meets_its_peer_although_its_host_has_more_networks_than_one_socket_can_join(lan):
    switch = lan.switch()
    crowded = lan.host("crowded")
    for n in range(24):  # as Docker makes one for each project
        crowded.ip(f"link add br{n} type bridge", f"address add 10.{n}.0.1/16 dev br{n}", f"link set br{n} up")
    one = crowded.plug(switch, "192.0.2.1/24").node()
    two = lan.host("plain").plug(switch, "192.0.2.2/24").node()

    assert lan.meet_within(RULE_SECONDS, one, two)
    assert one.warnings() == two.warnings() == []


def test_two_nodes_with_one_id_both_say_so(lan):
    twins = [host.node("raspberrypi") for host in two_hosts(lan)]

    def has_warned(twin) -> bool:
        return any("two replicas have the id 'raspberrypi'" in line for line in twin.warnings())

    assert lan.within(RULE_SECONDS, lambda: all(map(has_warned, twins)))


def test_malformed_announcements_and_a_flood_neither_end_a_node_nor_hide_a_peer_nor_fill_the_log(lan):
    switch = lan.switch()
    till = lan.host("till").plug(switch, "192.0.2.1/24").node(listen="0.0.0.0:7401")
    late = lan.host("late").plug(switch, "192.0.2.2/24", forwards=False)
    late.ip("rule add ipproto tcp dport 7401 prohibit")  # so the till must find this peer, and not the other way round
    peer = late.node()
    gadget = lan.host("gadget").plug(switch, "192.0.2.99/24")
    lan.pass_time(200, steps=20)  # the first announcements and questions are over

    labels = [b"till\r", b"\xff" * 63, b"a.b", b"silent"]
    send(gadget, [response([record(service_name(), PTR, service_name(label), FOREVER)]) for label in labels])
    send(gadget, [query(service_name(), service_name(b"\xff" * 60 + b"%d" % n)) for n in range(20)], port=5354)
    for wave in range(4):  # 12,000 records are more than the cache of zeroconf takes
        names = [b"%d-%d" % (wave, n) for n in range(3000)]
        filling = [record(service_name(name), TXT, b"\0", FOREVER) for name in names]
        send(gadget, [response(filling[n : n + 150]) for n in range(0, len(filling), 150)])
        send(gadget, [response(service(b"%d-%d" % (wave, n), f"198.51.{wave}.{n}", ttl=FOREVER)) for n in range(100)])
        send(gadget, [response(service(name, "192.0.2.99", protocol=n)) for n, name in enumerate(names[:20], 1000)])
        lan.pass_time(2, steps=2)

    assert len(till.logged()) < 10
    assert len(till.warnings()) == 1
    assert "speaks protocol version" in till.warnings()[0]
    late.forward(forwards=True)
    assert lan.meet_within(RULE_SECONDS, till, peer)


def test_nodes_of_the_last_release_meet_new_ones(lan, tmp_path):
    code = checked_out(LAST_RELEASE, tmp_path / "release")
    hosts = two_hosts(lan, forwards=False)
    old, new = hosts[0].node(code=code), hosts[1].node()
    lan.pass_time(600, steps=30)
    for host in hosts:
        host.forward(forwards=True)
    assert lan.meet_within(RULE_SECONDS, old, new), "the new node asks"

    hosts[1].set_addresses("192.0.2.3/24")
    assert lan.meet_within(10, old, new), "the old node hears the announcement"


def test_the_tills_of_the_manual_count_each_others_sales(lan, tmp_path):
    (tmp_path / "till.py").write_text(programs_in("docs/replicas/without-a-server.md")[0])
    tills = [host.start(sys.executable, "-W", "error", "till.py", host.name, bufsize=1) for host in two_hosts(lan)]
    for till in tills:
        print("milk", file=till.stdin)

    for till in tills:
        shown = b""
        while b"sold/milk: 2\n" not in shown:
            assert select.select([till.stdout], [], [], PATIENCE_SECONDS)[0], shown
            more = till.stdout.buffer.raw.read(1000)
            assert more, shown
            shown += more
    for till in tills:
        till.stdin.close()
        assert till.wait(PATIENCE_SECONDS) == 0
