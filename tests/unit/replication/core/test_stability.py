"""The stable version: no later operation can be concurrent with it."""

import pytest

from replication.core import stability
from replication.core.effects import Stable
from replication.core.exchange import gossip
from replication.core.messages import Acknowledgement, Digest, Entries
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import Replica, Told, digest, entries, vector


def stable(replica: Replica) -> list[object]:
    """Let a round pass, and return the stable versions that were announced."""
    replica.announced.clear()
    replica.wait(0.6)
    return [said.vector for said in replica.announced if isinstance(said, Stable)]


def test_everything_is_stable_on_a_lone_replica():
    anna = Replica().write()
    assert stable(anna) == [vector(anna=1)]
    assert anna.core.stable == vector(anna=1)


def test_entries_that_all_members_hold_are_reported_as_stable_once():
    anna = Replica().meet("ben").write(2)
    assert stable(anna) == []
    anna.hear("ben", Acknowledgement(vector(anna=1)))
    assert stable(anna) == [vector(anna=1)]
    assert stable(anna) == []


def test_a_silent_member_blocks_stability():
    anna = Replica().meet("ben").meet("carla").write().hear("ben", Acknowledgement(vector(anna=1))).wait(60.0)
    assert anna.core.stable == vector()


def test_a_member_that_was_never_heard_holds_nothing():
    anna = Replica().meet("ben").write().hear("ben", Acknowledgement(vector(anna=1)))
    anna.start()
    assert anna.wait(1.0).core.stable == vector()


def test_expected_but_unknown_replicas_block_stability():
    anna = Replica(expected=3).meet("ben").write().hear("ben", Acknowledgement(vector(anna=1)))
    assert stable(anna) == []
    anna.meet("carla", vector(anna=1))
    assert stable(anna) == [vector(anna=1)]


def test_a_member_counts_only_once_we_hold_every_entry_it_had_written():
    """It may have written an entry that has not arrived here, when it knew only a part of the others."""
    anna = Replica().write(2).meet("ben", vector(anna=2, ben=1))
    assert stable(anna) == []
    anna.hear("ben", Entries(entries("ben~1", 1, 1)))
    assert stable(anna) == [vector(anna=2, ben=1)]


def test_a_rolled_back_member_counts_only_once_we_hold_all_its_entries_that_peers_hold():
    anna = Replica().write().meet("carla", vector(anna=1, ben=2)).meet("ben", vector(anna=1, ben=1))
    anna.hear("carla", Entries(entries("ben~1", 1, 1)))
    assert stable(anna) == []
    anna.hear("carla", Entries(entries("ben~1", 2, 2)))
    anna.hear("ben", Acknowledgement(vector(ben=2)))
    assert stable(anna) == [vector(anna=1, ben=2)]


def test_nothing_becomes_stable_while_others_hold_more_of_our_own_log():
    anna = Replica().meet("ben").write(2)
    anna.start()
    anna.meet("ben", vector(anna=3))
    assert stable(anna) == []
    anna.hear("ben", Entries(entries("anna~1", 3, 3)))
    assert stable(anna) == [vector(anna=3)]


def test_a_removed_replica_does_not_block_stability():
    anna = Replica().meet("ben").meet("carla").write().hear("ben", Acknowledgement(vector(anna=1)))
    assert stable(anna) == []
    anna.do(anna.core.remove(anna.now, "carla"))
    assert stable(anna) == [vector(anna=1)]


def test_the_stable_version_never_goes_back():
    anna = Replica().meet("ben").write().hear("ben", Acknowledgement(vector(anna=1)))
    stable(anna)
    anna.hear_of("ben", Told("carla"))
    assert stable(anna) == []
    assert anna.core.stable == vector(anna=1)


def test_a_large_cluster_computes_stability_less_often(monkeypatch):
    monkeypatch.setattr(stability, "COMPARED_A_ROUND", 1)
    anna = Replica().meet("ben").meet("carla").write()
    assert stable(anna) == []
    anna.hear("ben", Acknowledgement(vector(anna=1))).hear("carla", Acknowledgement(vector(anna=1)))
    anna.wait(2.0)
    assert anna.core.stable == vector(anna=1)


def test_a_visit_between_two_gossip_rounds_shows_that_the_journal_is_no_old_backup():
    anna = Replica().write().meet("ben", vector(anna=1, carla=1)).wait(0.6)
    assert not anna.core._parts.stability.is_current
    anna.meet("dora", vector(anna=1))
    anna.core.disconnected(0.6, "dora")
    assert anna.core._parts.stability.is_current


def test_a_report_during_a_long_rest_counts_after_the_next_start(monkeypatch):
    monkeypatch.setattr(stability, "COMPARED_A_ROUND", 0.01)
    anna = Replica().write(2).meet("ben", vector(anna=2)).meet("carla", vector(anna=1))
    assert stable(anna) == [vector(anna=1)]
    anna.hear("carla", Acknowledgement(vector(anna=2)))
    assert stable(anna) == []
    anna.do(anna.core.finish())
    anna.start()
    assert stable(anna) == [vector(anna=2)]


def test_a_small_cluster_stores_nothing_more_when_it_closes():
    anna = Replica().write(2).meet("ben", vector(anna=1)).wait(0.6).hear("ben", Acknowledgement(vector(anna=2)))
    assert anna.core.finish().persist == []
    assert anna.core.stable == vector(anna=2)


def with_four_different_members(**settings) -> Replica:
    anna = Replica(settings=Settings(**settings)).write(5)
    for number, name in enumerate(["ben", "carla", "dora", "emil"], 2):
        anna.meet(name, vector(anna=number))
        anna.do(anna.core.disconnected(anna.now, name))
    return anna.wait(0.6)


def offers_to_a_visitor(anna: Replica, **told) -> list[object]:
    """Let a member connect for one exchange of digests, and return the stable versions that it is offered."""
    anna.do(anna.core.connected(anna.now, "emil"))
    anna.hear("emil", digest("emil", vector(anna=5), asks=True, **{"rosters": anna.rosters} | told))
    return [claim.vector for each in anna.messages(Digest, "emil") for claim in each.claims if not claim.members]


def test_a_visitor_that_gets_all_claims_is_offered_nothing():
    assert offers_to_a_visitor(with_four_different_members(claims_max=3)) == []


@pytest.mark.parametrize(("claims_max", "logs_max"), [(2, 100), (100, 2)])
def test_a_visitor_is_offered_the_stable_version_if_its_digest_is_full(claims_max, logs_max, monkeypatch):
    monkeypatch.setattr(gossip, "CLAIMED_LOGS_MAX", logs_max)
    assert offers_to_a_visitor(with_four_different_members(claims_max=claims_max)) == [vector(anna=2)]


def test_a_visitor_that_has_missed_a_join_is_offered_the_stable_version():
    assert offers_to_a_visitor(with_four_different_members(), rosters=(1, 1)) == [vector(anna=2)]


def test_a_digest_names_no_more_neighbours_than_peers_accept(monkeypatch):
    monkeypatch.setattr(gossip, "NEIGHBOURS_MAX", 2)
    anna = Replica().meet("ben").meet("carla").meet("dora")
    anna.hear("dora", digest("dora", asks=True))
    assert [each.neighbours for each in anna.messages(Digest, "dora")] == [("ben", "carla")]
