"""A replica that has lost entries counts for no read at a majority until it has caught up."""

import pytest

from replication.testing import Scenario

FIVE = ("anna", "ben", "carla", "dora", "emil")


def written_at_a_majority(*holders, replicas=FIVE[:3], shape="mesh"):
    """Return a cluster in which only some replicas have the milk, and its writer anna is switched off."""
    scenario = Scenario(*replicas, shape=shape)
    scenario.run_for(3)
    scenario.part(holders, [name for name in replicas if name not in holders])
    scenario.add("anna", "cart", "milk")
    written = scenario.wait_for_last("anna", "majority")
    scenario.run_for(2)
    assert scenario.is_over("anna", written)
    scenario.crash("anna")
    return scenario


def lose_disk(scenario, name):
    scenario.crash(name)
    scenario.lose_journal(name)
    scenario.start(name)


def read(scenario, name, replicas="majority"):
    """Return the cart after a read, or None if the read does not end."""
    token = scenario.ask(name, replicas)
    scenario.run_for(20)
    return set(scenario.value(name, "cart") or ()) if scenario.is_over(name, token) else None


@pytest.mark.parametrize("reader", ["ben", "carla"])
@pytest.mark.parametrize("restarted", [(), ("carla",)])
def test_a_read_waits_for_the_other_holder(reader, restarted):
    scenario = written_at_a_majority("anna", "ben")
    lose_disk(scenario, "ben")
    for name in restarted:
        scenario.crash(name)
        scenario.start(name)
    scenario.heal()
    scenario.run_for(15)
    assert read(scenario, reader) is None
    assert read(scenario, reader, 2) == set(), "a number promises only what so many replicas hold"
    scenario.start("anna")
    assert read(scenario, reader) == {"milk"}


def test_a_question_that_waits_for_the_connection_is_not_answered_either():
    scenario = written_at_a_majority("anna", "ben")
    token = scenario.ask("carla", "majority")
    lose_disk(scenario, "ben")
    scenario.heal()
    scenario.run_for(30)
    assert not scenario.is_over("carla", token)


def test_a_restart_does_not_end_the_recovery():
    scenario = written_at_a_majority("anna", "ben")
    lose_disk(scenario, "ben")
    scenario.heal()
    scenario.run_for(15)
    scenario.crash("ben")
    scenario.start("ben")
    scenario.run_for(15)
    assert read(scenario, "carla") is None


@pytest.mark.parametrize("shape", ["mesh", "line"])
def test_a_replica_that_has_caught_up_counts_again(shape):
    scenario = Scenario(*FIVE[:3], shape=shape)
    scenario.add("anna", "cart", "milk")
    scenario.run_for(3)
    lose_disk(scenario, "carla")
    scenario.run_for(15)
    scenario.crash("anna")
    scenario.crash("carla")
    scenario.start("carla")
    assert read(scenario, "ben") == read(scenario, "carla") == {"milk"}


def test_a_restored_replica_does_not_count_if_a_peer_knows_more_of_it():
    scenario = Scenario(*FIVE[:3])
    scenario.run_for(3)
    backup = scenario.back_up("ben")
    scenario.count("ben", "visits")
    scenario.run_for(3)
    scenario.part(["anna", "ben"], ["carla"])
    scenario.add("anna", "cart", "milk")
    scenario.run_for(2)
    for name in ("anna", "ben"):
        scenario.crash(name)
    scenario.restore("ben", backup)
    scenario.start("ben")
    scenario.heal()
    scenario.run_for(15)
    assert read(scenario, "carla") is None


def test_replicas_that_recover_together_do_not_vouch_for_each_other():
    scenario = written_at_a_majority("anna", "ben", "carla", replicas=FIVE)
    scenario.crash("carla")
    lose_disk(scenario, "ben")
    scenario.heal()
    scenario.run_for(15)
    scenario.lose_journal("carla")
    scenario.part(["ben"], ["carla"])
    scenario.start("carla")
    scenario.run_for(15)
    scenario.heal()
    scenario.run_for(100)
    assert read(scenario, "dora") is None
    scenario.start("anna")
    scenario.run_for(100)
    scenario.crash("anna")
    scenario.crash("emil")
    assert read(scenario, "dora") == {"milk"}


def test_removing_the_missing_member_ends_the_recovery():
    scenario = written_at_a_majority("anna", "ben")
    lose_disk(scenario, "ben")
    scenario.heal()
    scenario.run_for(15)
    scenario.remove("carla", "anna")
    assert read(scenario, "carla") == read(scenario, "ben") == set()


def test_new_and_restarted_replicas_count_at_once():
    scenario = Scenario("anna", "ben", newcomers=["carla"])
    scenario.add("anna", "cart", "milk")
    scenario.run_for(3)
    scenario.crash("anna")
    scenario.join("carla")
    scenario.crash("ben")
    scenario.start("ben")
    assert read(scenario, "ben") == read(scenario, "carla") == {"milk"}


def test_a_new_replica_counts_although_its_first_connection_broke():
    scenario = Scenario("anna", "ben", newcomers=["carla"])
    scenario.add("anna", "cart", "milk")
    scenario.run_for(3)
    scenario.crash("anna")
    scenario.simulation.connected("carla", "ben")  # only ben has finished the handshake
    scenario.simulation.disconnected("carla", "ben")
    scenario.join("carla")
    assert read(scenario, "ben") == read(scenario, "carla") == {"milk"}
