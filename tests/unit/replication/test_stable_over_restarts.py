"""Entries become stable although the members never all connect between two restarts of a replica."""

from replication.core import stability
from replication.core.effects import Remember
from replication.core.messages import Introduction
from tests.unit.replication.core.replicas import Replica, vector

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
