"""Whatever arrives by multicast, a node still asks valid questions and finds the next peer, in limited memory.

The packets pass through the decoder, the cache and the listeners of zeroconf, but no socket.
"""

import struct
import tracemalloc
from ipaddress import ip_interface
from types import SimpleNamespace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from zeroconf import DNSCache, DNSIncoming, DNSOutgoing
from zeroconf._handlers.record_manager import RecordManager

from replication.addresses import parsed
from replication.connections.directory import FOUND_ADDRESSES_MAX, SERVICE_TYPE, Directory
from replication.connections.multicast import Listener
from tests.helpers.announcements import (
    AAAA,
    FOREVER,
    PTR,
    SRV,
    TXT,
    A,
    name_of,
    record,
    response,
    service,
    service_name,
)
from tests.helpers.scale import scaled

labels = st.sampled_from([b"till", b"TILL", b"own", b"till\r", b"a.b", b".", b"\xff" * 63, "İ".encode() * 31])
labels |= st.binary(min_size=1, max_size=63)
names = st.builds(service_name, labels) | st.builds(name_of, labels, st.just(b"local")) | st.just(service_name())
names |= st.lists(labels, max_size=5).map(lambda each: name_of(*each))
ttls = st.sampled_from([0, 1, 4500, FOREVER])
places = st.builds(lambda port, name: struct.pack("!3H", 0, 0, port) + name, st.sampled_from([0, 7401]), names)
contents = names | places | st.binary(max_size=40) | st.binary(min_size=4, max_size=4) | st.just(bytes(16))
kinds = st.sampled_from([A, AAAA, PTR, SRV, TXT, 5, 13, 47, 255])
records = st.builds(record, names, kinds, contents, ttls, st.sampled_from([1, 0x8001, 255]))
hosts = st.lists(st.ip_addresses().map(str), max_size=10)
services = st.builds(
    lambda label, hosts, protocol, ttl: (
        service(label, *hosts, protocol=protocol, ttl=ttl) if protocol else service(label, *hosts, ttl=ttl)
    ),
    labels,
    hosts,
    st.sampled_from([None, None, "\n", 99]),
    ttls,
)


@st.composite
def packets(draw) -> bytes:
    """Draw a service with some records missing and others added. Then damage some bytes."""
    kept = [each for each in draw(services) if draw(st.integers(0, 9))]
    packet = bytearray(response(draw(st.permutations(kept + draw(st.lists(records, max_size=4))))))
    for place, byte in draw(st.lists(st.tuples(st.integers(0, len(packet) - 1), st.integers(0, 255)), max_size=2)):
        packet[place] = byte
    return bytes(packet)


class Receiver:
    def __init__(self) -> None:
        self.directory = Directory("shop", f"own.{SERVICE_TYPE}", [[ip_interface("192.0.2.1/24")]])
        zeroconf = SimpleNamespace(cache=DNSCache(), async_notify_all=lambda: None)
        self._manager = RecordManager(zeroconf)
        listener = Listener(zeroconf, lambda live, ended: self.directory.hear(live, ended, 0.0))
        self._manager.async_add_listener(listener, None)

    def receive(self, packet: bytes) -> None:
        if (message := DNSIncoming(packet)).valid:
            self._manager.async_updates_from_response(message)

    def check(self) -> None:
        questions, known = self.directory.question(0.0)
        questions += self.directory.take_follow_ups()
        out = DNSOutgoing(0)
        for question in questions:
            out.add_question(question)
        for answer in known:
            out.add_answer_at_time(answer, 0)
        sent = [DNSIncoming(packet) for packet in out.packets()]
        assert [each.name for message in sent for each in message.questions] == [each.name for each in questions]
        assert [each.alias for message in sent for each in message.answers()] == [each.alias for each in known]

        self.receive(response(service(b"the next till", "192.0.2.2")))
        addresses = self.directory.addresses([], 60.0)
        assert "192.0.2.2:7401" in addresses
        assert len([parsed(address) for address in addresses]) <= FOUND_ADDRESSES_MAX


@pytest.mark.slow
@settings(max_examples=scaled(1_000), deadline=None)
@given(st.lists(packets() | st.binary(max_size=60), max_size=4))
@example([response(service(b"till\r", "192.0.2.3"))])
@example([response(service(b"\xff" * 63, "192.0.2.3"))])
def test_no_packets_keep_a_node_from_asking_and_from_finding_the_next_peer(arriving):
    receiver = Receiver()
    for packet in arriving:
        receiver.receive(packet)
    receiver.check()


@pytest.mark.slow
def test_a_flood_of_large_and_lasting_records_takes_little_memory():
    receiver = Receiver()
    tracemalloc.start()
    try:
        for number in range(3_000):
            name = service_name(b"%d" % number)
            receiver.receive(
                response([record(service_name(), PTR, name, FOREVER), record(name, TXT, bytes(8000), FOREVER)])
            )
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 16 * 2**20  # of the 23 MiB that arrived
    receiver.check()
