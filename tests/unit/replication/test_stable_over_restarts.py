"""Entries become stable although the members never all connect between two restarts of a replica."""

from replication.core import stability
from replication.core.effects import Remember
from replication.core.messages import Claim, Digest, Entries, Introduction
from tests.unit.replication.core.replicas import Replica, Told, digest, entries, vector

FIRST = 1


def visited():
    """Return a hub that has two entries and has restarted since Ben held both."""
    hub = Replica().write(2).meet("carla", incarnation=FIRST).meet("ben", vector(anna=2), incarnation=FIRST)
    hub.wait(0.6).start()
    return hub


def test_what_a_member_held_before_a_restart_counts():
    hub = visited().meet("carla", vector(anna=2), incarnation=FIRST).wait(0.6)
    assert hub.core.stable == vector(anna=2)


def test_it_counts_after_further_restarts():
    hub = visited().meet("carla", vector(anna=1), incarnation=FIRST).wait(0.6)
    hub.start()
    assert hub.wait(0.6).core.stable == vector(anna=1)


def test_it_does_not_count_once_the_member_has_started_again():
    later = [Introduction("ben", FIRST + 1, "")]
    hub = visited().meet("carla", vector(anna=2), incarnation=FIRST, introductions=later).wait(0.6)
    assert hub.core.stable == vector()


def test_it_does_not_count_if_entries_of_the_member_were_missing():
    hub = Replica().write().meet("ben", vector(anna=1, ben=1), incarnation=FIRST).wait(0.6)
    hub.start()
    assert hub.wait(0.6).core.stable == vector()


def test_it_does_not_count_for_a_quorum():
    hub = visited().wait(0.6)
    assert [member.vector for member in hub.core.members(hub.now) if member.replica_id == "ben"] == [vector()]


def test_it_is_stored_seldom_and_only_if_it_has_changed():
    def stored_count():
        return sum(isinstance(each, Remember) and each.name == stability.HELD for each in hub.stored)

    hub = Replica()
    for number in range(1, 41):
        hub.write().meet("ben", vector(anna=number), incarnation=FIRST).wait(0.6)
    assert 1 < stored_count() <= 6
    hub.wait(40).start()
    hub.meet("ben", vector(anna=40), incarnation=FIRST).wait(2)
    assert stored_count() == 0


def test_a_peer_is_offered_the_stable_version_once():
    hub = visited().meet("carla", vector(anna=2), incarnation=FIRST)
    hub.hear("carla", digest("carla", vector(anna=2), rosters=hub.rosters)).wait(3)
    assert [claim for said in hub.messages(Digest) for claim in said.claims] == [Claim(vector(anna=2), b"")]


def offered():
    """Return a device that has an offer, and lacks an entry of Ben that may be concurrent with it."""
    device = Replica().write(2).meet("hub").hear_of("hub", Told("ben", incarnation=0))
    offer = digest("hub", vector(anna=2, ben=1), rosters=device.rosters, claims=[Claim(vector(anna=2), b"")])
    return device.hear("hub", offer).wait(0.6)


def test_an_offer_counts_once_all_entries_of_its_sender_are_here_and_for_no_quorum():
    device = offered()
    assert device.core.stable == vector()
    assert device.hear("hub", Entries(entries("ben~1", 1, 1))).wait(0.6).core.stable == vector(anna=2)
    assert device.core.holders("anna~1", 2) == {"anna", "hub"}


def test_an_offer_does_not_count_after_a_member_has_joined():
    device = offered().meet("carla")
    assert device.hear("hub", Entries(entries("ben~1", 1, 1))).wait(0.6).core.stable == vector()
