"""What a node learns from packets of multicast DNS, and what it asks. Nothing is sent."""

from ipaddress import ip_interface

import pytest
from zeroconf import DNSIncoming

from replication.connections.directory import (
    DOUBTED_SECONDS,
    FARTHER_AFTER_SECONDS,
    FOUND_ADDRESSES_MAX,
    LIFETIME_SECONDS,
    RESOLVE_TIMES,
    SERVICE_TYPE,
    Directory,
)
from tests.helpers.announcements import FOREVER, SRV, TXT, A, response, service


@pytest.fixture
def directory() -> Directory:
    return Directory("shop", f"own.{SERVICE_TYPE}", [[ip_interface("192.0.2.1/24")]])


def hear(directory: Directory, records: list[bytes], now: float = 0.0) -> None:
    directory.hear(DNSIncoming(response(records)).answers(), [], now)


def dialled(directory: Directory, now: float = 0.0, connected: tuple[str, ...] = ()) -> list[str]:
    directory.expire(now)
    return sorted(directory.addresses(connected, now))


def known(directory: Directory, now: float = 0.0) -> set[str]:
    return {answer.alias.partition(".")[0] for answer in directory.question(now)[1]}


def test_only_other_services_of_the_cluster_are_dialled_and_no_known_service_must_answer(directory):
    hear(directory, service(b"own", "192.0.2.1"))
    hear(directory, service(b"peer", "192.0.2.2"))
    hear(directory, service(b"stranger", "192.0.2.3", cluster="school"))
    assert dialled(directory) == ["192.0.2.2:7401"]
    assert known(directory) == {"own", "peer", "stranger"}


def test_a_service_must_answer_again_after_half_of_its_lifetime_and_is_forgotten_after_the_whole(directory):
    hear(directory, service(b"peer", "192.0.2.2", ttl=FOREVER))
    assert known(directory, LIFETIME_SECONDS / 2 - 1) == {"own", "peer"}
    assert known(directory, LIFETIME_SECONDS / 2) == {"own"}
    assert dialled(directory, LIFETIME_SECONDS - 1) == ["192.0.2.2:7401"]
    assert dialled(directory, LIFETIME_SECONDS) == []


def test_a_service_that_was_announced_without_an_address_is_asked_again(directory):
    pointer, place, text, address = service(b"peer", "192.0.2.2")
    hear(directory, [pointer])
    assert known(directory) == {"own"}
    assert [question.type for question in directory.take_follow_ups()] == [SRV, TXT]
    hear(directory, [place, text])
    assert ("peer.local.", A) in [(question.name, question.type) for question in directory.take_follow_ups()]
    hear(directory, [address])
    assert dialled(directory) == ["192.0.2.2:7401"]
    assert directory.take_follow_ups() == []


def test_a_service_that_never_answers_is_asked_a_few_times(directory):
    hear(directory, service(b"peer")[:1])
    assert sum(bool(directory.take_follow_ups()) for _ in range(10)) == RESOLVE_TIMES


def test_the_earlier_service_of_a_replica_is_forgotten_unless_it_answers(directory):
    for label, host in [(b"killed", "192.0.2.2"), (b"twin", "192.0.2.3"), (b"new", "192.0.2.4")]:
        hear(directory, service(label, host, replica="till"))
    assert known(directory) == {"own", "new"}
    hear(directory, service(b"twin", "192.0.2.3", replica="till"), now=50)
    assert dialled(directory, DOUBTED_SECONDS) == ["192.0.2.3:7401", "192.0.2.4:7401"]


def test_farther_addresses_are_dialled_only_while_the_nearest_give_no_connection(directory):
    hear(directory, service(b"peer", "192.0.2.2", "203.0.113.2", "fe80::2", "0.0.0.0", replica="till"))
    assert dialled(directory) == dialled(directory, FARTHER_AFTER_SECONDS, ("till",)) == ["192.0.2.2:7401"]
    assert dialled(directory, FARTHER_AFTER_SECONDS) == ["192.0.2.2:7401", "203.0.113.2:7401"]


@pytest.mark.slow
def test_a_peer_that_a_flood_has_displaced_is_asked_and_found_again(directory):
    hear(directory, service(b"peer", "192.0.2.2"))
    for number in range(FOUND_ADDRESSES_MAX):
        hear(directory, service(b"stranger-%d" % number, "192.0.2.3", cluster="school"))
    assert dialled(directory) == ["192.0.2.2:7401"]
    for number in range(FOUND_ADDRESSES_MAX):
        hear(directory, service(b"false-%d" % number, f"198.51.100.{number}"))
    assert "peer" not in known(directory)
    hear(directory, service(b"peer", "192.0.2.2"))
    assert "192.0.2.2:7401" in dialled(directory)
    assert len(dialled(directory)) == FOUND_ADDRESSES_MAX
