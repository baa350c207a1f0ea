"""Entry numbers are never reused: which log a replica writes after a start."""

import pytest
from msgspec.structs import replace

from calliope.stores.versioned import log_entry
from crdts import VersionVector
from replication.core.effects import UseLog
from replication.core.identity.own_log import UNPROVEN_MAX
from replication.core.messages import Acknowledgement, Cursor, Entries, Fence, SnapshotChunk
from tests.unit.replication.core.replicas import Replica, change, digest, vector


def restarted(**start: object) -> Replica:
    """A replica that wrote anna~1 up to 2, met ben, and starts again."""
    anna = Replica().meet("ben").write(2)
    anna.start(**start)
    assert anna.core.log_id == "anna~2"
    return anna


def test_a_first_start_writes_to_a_fresh_log():
    assert Replica().write().held == vector(anna=1)


@pytest.mark.parametrize("known", [1, 2, 3])
def test_no_answer_of_the_members_lets_a_log_continue(known):
    assert restarted().meet("ben", vector(anna=known)).core.log_id == "anna~2"


def test_a_marked_log_continues():
    anna = Replica().meet("ben").write(2)
    anna.start(log_id="anna~1")
    assert anna.write().meet("ben", vector(anna=2)).core.log_id == "anna~1"
    assert anna.held == vector(anna=3)


def test_a_log_whose_mark_was_rolled_back_is_left_if_a_member_knows_more_of_it():
    """The whole machine was restored from a backup, including the mark that would show a loss."""
    anna = Replica().meet("ben").write(2)
    anna.start(log_id="anna~1")
    anna.meet("ben", vector(anna=5))
    assert (anna.log.state.log_id, anna.refused) == (anna.core.log_id, [])
    assert anna.core.log_id != "anna~1"
    anna.hear("ben", Entries((log_entry("anna~1", 3, "operations", [change(9)]),)))
    assert anna.held == vector(anna=3)
    anna.do(anna.core.connected(anna.now, "carla"))
    anna.hear("carla", digest("carla", VersionVector({anna.core.log_id: 1})))
    assert [peer for peer, _ in anna.refused] == ["carla"]


def test_the_choice_of_log_is_durable_before_anything_is_sent():
    anna = Replica().meet("ben").write(2)
    anna.is_slow = True
    anna.start()
    assert UseLog("anna~2") in anna.waiting
    assert anna.sent == []


def test_a_restored_journal_gets_its_lost_entries_from_peers():
    anna = restarted().meet("ben", vector(anna=3))
    lost = log_entry("anna~1", 3, "operations", [change(9)])
    anna.hear("ben", Entries((lost,)))
    assert anna.held == vector(anna=3)
    assert anna.refused == []


def claim_more(anna: Replica, peer: str = "ben") -> str:
    """Let a peer acknowledge the next entry of the log that anna writes, and return that log."""
    log_id = anna.core.log_id
    anna.hear(peer, Acknowledgement(VersionVector({log_id: anna.held[log_id] + 1}), b"more"))
    return log_id


def test_a_log_is_left_as_often_as_the_memory_is_rolled_back():
    anna = Replica().meet("ben")
    for _ in range(10):
        anna.hear("ben", Entries((log_entry(claim_more(anna), 1, "operations", [change(9)]),)))
    assert (len(anna.write().held), anna.refused) == (11, [])


def test_a_peer_that_never_sends_what_it_claims_causes_only_a_few_logs():
    anna = Replica().meet("ben").meet("carla")
    assert len({claim_more(anna) for _ in range(10)}) == 1 + UNPROVEN_MAX
    assert {peer for peer, _ in anna.refused} == {"ben"}
    assert claim_more(anna, "carla") != anna.core.log_id


def test_a_replica_that_was_rolled_back_learns_of_its_removal():
    anna = Replica().write().meet("ben", vector(anna=5), fences=[Fence("anna", vector(anna=5))])
    assert anna.core.is_removed


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("confirmed", "reported"), [(1, ["ben"]), (2, [])])
def test_a_rolled_back_replica_reports_entries_that_nothing_can_confirm(restarts, confirmed, reported):
    anna, far = Replica().write(2).meet("ben", vector(anna=confirmed)), vector(anna=900)
    said = replace(digest("ben", far, floor=far), checksums=b"last")
    anna.hear("ben", said)
    if restarts:
        anna.start()
        anna.do(anna.core.connected(anna.now, "ben"))
        anna.hear("ben", said)
    assert [*anna.hear("ben", SnapshotChunk(Cursor(), far, (), (), None)).core.forks] == reported


def test_entries_that_a_snapshot_has_brought_back_need_no_confirmation():
    anna, near, far = Replica().write(2).meet("ben", vector(anna=2)), vector(anna=4), vector(anna=900)
    anna.hear("ben", replace(digest("ben", far), checksums=b"last"))
    anna.meet("carla", near, floor=near)
    anna.hear("carla", SnapshotChunk(Cursor(), near, (), (), None))
    assert anna.held == near
    assert not anna.hear("ben", SnapshotChunk(Cursor(), far, (), (), None)).core.forks
