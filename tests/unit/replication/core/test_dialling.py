"""Members that no replica hears from are dialled at the addresses that others reported; all others are not dialled."""

from replication.core.effects import Dial
from replication.core.links.dialling import DIALLED_MAX
from replication.core.messages import Introduction
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import Replica, Told, digest

QUICK = Settings(suspect_after_seconds=3.0, dead_after_seconds=10.0)


def introduced(*names: str) -> Replica:
    """Return Anna after Ben reported other replicas; the address of each is its name."""
    anna = Replica(settings=QUICK).meet("ben")
    introductions = [Introduction(name, 1, f"{name}:1") for name in names]
    return anna.hear("ben", digest("ben", introductions=introductions, neighbours=names))


def dialled(replica: Replica) -> list[tuple[str, ...]]:
    return [tuple(address for address, _ in said.members) for said in replica.announced if isinstance(said, Dial)]


def test_a_member_that_is_not_heard_for_a_while_is_dialled():
    anna = introduced("carla")
    assert dialled(anna.wait(2)) == []
    assert dialled(anna.wait(3)) == [("carla:1",)]


def test_members_that_were_met_in_any_order_are_dialled():
    anna = Replica("mia", settings=QUICK).meet("zoe")
    for name in ("emil", "ben"):
        anna.hear("zoe", digest("zoe", introductions=[Introduction(name, 1, f"{name}:1")], neighbours=["emil", "ben"]))
    assert dialled(anna.wait(5)) == [("ben:1", "emil:1")]


def test_a_member_that_others_hear_is_no_longer_dialled():
    anna = introduced("carla").wait(5)
    anna.hear_of("ben", Told("carla"), neighbours=["carla"])
    assert dialled(anna.wait(1)) == [("carla:1",), ()]


def test_a_connected_member_is_not_dialled():
    anna = introduced("carla").wait(5).meet("carla")
    assert dialled(anna.wait(1))[-1] == ()


def test_a_removed_replica_is_not_dialled():
    anna = introduced("carla").wait(5)
    anna.do(anna.core.remove(anna.now, "carla"))
    assert dialled(anna.wait(1))[-1] == ()


def test_many_silent_members_are_dialled_a_few_at_a_time_and_each_has_its_turn():
    names = [f"c{number:02}" for number in range(3 * DIALLED_MAX - 3)]
    turns = dialled(introduced(*names).wait(60))
    assert {len(turn) for turn in turns} == {DIALLED_MAX}
    assert {address for turn in turns for address in turn} == {f"{name}:1" for name in names}


def test_addresses_of_members_are_known_after_a_restart():
    anna = introduced("carla").wait(1)
    anna.start()
    assert dialled(anna.wait(5)) == [("carla:1",)]


def test_a_peer_that_listens_on_all_interfaces_is_known_by_the_address_of_its_connection():
    anna = Replica(settings=QUICK)
    anna.do(anna.core.connected(0.0, "ben", "10.0.0.7:7401"))
    said = digest("ben")
    anna.hear("ben", type(said)(type(said.own)("ben", 1, "ben~1", said.own.vector, "0.0.0.0:7401"), said.floor))
    assert anna.core.members(0.0)[1].address == "10.0.0.7:7401"


def test_a_replica_whose_rounds_were_late_dials_when_they_are_on_time_again():
    anna = introduced("carla").wait(2)
    anna.do(anna.core.tick(anna.now, late_seconds=60))
    assert dialled(anna.wait(3)) == []
    assert dialled(anna.wait(3)) == [("carla:1",)]


def test_a_replica_without_connections_dials_however_late_it_is():
    anna = introduced("carla").wait(2)
    anna.do(anna.core.disconnected(anna.now, "ben"))
    anna.do(anna.core.tick(anna.now, late_seconds=60))
    assert "carla:1" in dialled(anna.wait(3))[-1]


def test_members_with_neighbouring_addresses_are_not_dialled_together():
    """They may be in one zone that is lost. The members of the other zones must not wait for all of them."""
    names = [f"{zone}{number:02}" for zone in "xy" for number in range(3 * DIALLED_MAX)]
    first_turn = dialled(introduced(*names).wait(5))[0]
    assert {address[0] for address in first_turn} == {"x", "y"}
