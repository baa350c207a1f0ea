"""Waiting until enough replicas hold an entry, according to the report of each of them."""

import pytest

from replication.core.effects import Agreed, Effects
from replication.core.messages import Acknowledgement, Entries
from replication.core.quorums.quorum import required
from tests.unit.replication.core.replicas import Replica, Told, digest, entries, vector


def agreed(effects: Effects) -> list[object]:
    return [said.token for said in effects.announce if isinstance(said, Agreed)]


def said_to(replica: Replica) -> list[object]:
    """Return the waits that were reported as finished, and forget them."""
    announced, replica.announced = replica.announced, []
    return [said.token for said in announced if isinstance(said, Agreed)]


@pytest.fixture
def anna() -> Replica:
    """One of five replicas, with an entry that no other one holds yet."""
    anna = Replica()
    for peer in ("ben", "carla", "dora", "emil"):
        anna.meet(peer)
    return anna.write()


def wait_for(anna: Replica, token: str, number: int, replicas: object) -> None:
    anna.do(anna.core.wait_for(0.0, token, "anna~1", number, replicas))


@pytest.mark.parametrize(
    ("replicas", "members", "number"), [("majority", 5, 3), ("majority", 4, 3), ("all", 4, 4), (2, 9, 2)]
)
def test_a_quorum_resolves_to_the_required_number_of_replicas(replicas, members, number):
    assert required(replicas, members) == number


@pytest.mark.parametrize("replicas", [0, -1, "most", 1.5, True, None])
def test_an_invalid_number_of_replicas_is_rejected_and_changes_nothing(anna, replicas):
    for call in (lambda: wait_for(anna, "wrong", 1, replicas), lambda: anna.core.ask(0.0, "wrong", replicas)):
        with pytest.raises(ValueError, match="replicas must be a number from 1 on, 'majority' or 'all', not"):
            call()
    anna.hear("ben", Acknowledgement(vector(anna=1)))
    assert said_to(anna) == []


def test_waiting_for_an_entry_that_enough_replicas_hold_ends_immediately(anna):
    assert agreed(anna.core.wait_for(0.0, "one", "anna~1", 1, 1)) == ["one"]


def test_each_member_counts_once_however_often_it_acknowledges(anna):
    wait_for(anna, "three", 1, 3)
    anna.hear("ben", *[Acknowledgement(vector(anna=1))] * 3)
    assert said_to(anna) == []
    anna.hear("carla", Acknowledgement(vector(anna=1)))
    assert said_to(anna) == ["three"]
    anna.hear("dora", Acknowledgement(vector(anna=1)))
    assert said_to(anna) == []


def test_an_acknowledgement_counts_for_all_entries_before_it(anna):
    anna.write(2)
    for number in (1, 2, 3):
        wait_for(anna, f"entry {number}", number, 2)
    anna.hear("ben", Acknowledgement(vector(anna=2)))
    assert said_to(anna) == ["entry 1", "entry 2"]


def test_majority_and_all_count_the_current_members(anna):
    wait_for(anna, "majority", 1, "majority")
    wait_for(anna, "all", 1, "all")
    anna.hear("ben", Acknowledgement(vector(anna=1))).hear("carla", digest("carla", vector(anna=1)))
    assert said_to(anna) == ["majority"]
    anna.hear("dora", Acknowledgement(vector(anna=1)))
    anna.do(anna.core.remove(0.0, "emil"))
    assert said_to(anna) == ["all"]


def test_replicas_that_are_expected_count_though_they_are_unknown():
    anna = Replica(expected=5).meet("ben").write()
    wait_for(anna, "majority", 1, "majority")
    anna.hear("ben", Acknowledgement(vector(anna=1)))
    assert said_to(anna) == []
    anna.meet("carla", vector(anna=1))
    assert said_to(anna) == ["majority"]


def test_a_report_that_was_forwarded_by_others_counts(anna):
    wait_for(anna, "two", 1, 2)
    anna.hear_of("ben", Told("frida", vector(anna=1)))
    assert said_to(anna) == ["two"]


def test_a_removed_replica_does_not_count(anna):
    anna.hear("ben", Acknowledgement(vector(anna=1)))
    assert anna.core.holders("anna~1", 1) == {"anna", "ben"}
    anna.do(anna.core.remove(0.0, "ben"))
    assert anna.core.holders("anna~1", 1) == {"anna"}


def test_entries_of_others_can_be_waited_for_as_well(anna):
    anna.do(anna.core.wait_for(0.0, "theirs", "ben~1", 2, 2))
    anna.hear("ben", digest("ben", vector(ben=2)))
    assert said_to(anna) == []
    anna.hear("ben", Entries(entries("ben~1", 1, 2)))
    assert said_to(anna) == ["theirs"]


def test_no_replica_holds_an_entry_of_an_unknown_log(anna):
    assert anna.core.holders("nobody~1", 1) == set()


def test_a_cancelled_wait_is_not_reported_as_finished(anna):
    wait_for(anna, "given up", 1, 2)
    wait_for(anna, "patient", 1, 2)
    anna.core.give_up("given up")
    anna.hear("ben", Acknowledgement(vector(anna=1)))
    assert said_to(anna) == ["patient"]


def test_cancelling_an_unknown_wait_does_nothing(anna):
    wait_for(anna, "patient", 1, 2)
    anna.core.give_up("never heard of")
    anna.hear("ben", Acknowledgement(vector(anna=1)))
    assert said_to(anna) == ["patient"]


def test_a_wait_for_entries_of_two_logs_is_cancelled_for_both(anna):
    anna.do(anna.core.wait_for(0.0, "both", "anna~1", 1, 5))
    anna.do(anna.core.wait_for(0.0, "both", "ben~1", 1, 5))
    anna.core.give_up("both")
    for peer in ("ben", "carla", "dora", "emil"):
        anna.hear(peer, digest(peer, vector(anna=1, ben=1)))
    anna.hear("ben", Entries(entries("ben~1", 1, 1)))
    assert said_to(anna) == []


def test_a_short_wait_can_end_before_a_longer_one_for_the_same_log(anna):
    wait_for(anna, "two", 1, 2)
    wait_for(anna, "all", 1, "all")
    anna.hear("ben", Acknowledgement(vector(anna=1)))
    assert said_to(anna) == ["two"]


@pytest.mark.parametrize("replicas", [1, 2, "majority", 4, "all", 6])
def test_the_short_logs_of_a_vector_are_those_with_too_few_holders(anna, replicas):
    anna.hear("ben", digest("ben", vector(anna=1, ben=2, carla=1)))
    anna.hear("carla", digest("carla", vector(anna=1, ben=1, carla=1)))
    anna.hear("dora", digest("dora", vector(anna=1, dora=1)))
    wanted = vector(anna=1, ben=2, carla=1, dora=2)
    holder_counts = {"anna~1": 4, "ben~1": 1, "carla~1": 2, "dora~1": 0}
    assert {log_id: len(anna.core.holders(log_id, number)) for log_id, number in wanted.items()} == holder_counts
    short = {log_id for log_id, count in holder_counts.items() if count < required(replicas, 5)}
    assert set(anna.core.short_logs(wanted, replicas)) == short


def test_waits_end_by_their_entries_in_whatever_order_they_began(anna):
    anna.write().write()
    for token, number in [("third", 3), ("first", 1), ("given up", 2), ("second", 2)]:
        wait_for(anna, token, number, 2)
    anna.core.give_up("given up")
    anna.hear("ben", Acknowledgement(vector(anna=2)))
    assert said_to(anna) == ["first", "second"]
    anna.hear("ben", Acknowledgement(vector(anna=3)))
    assert said_to(anna) == ["third"]
