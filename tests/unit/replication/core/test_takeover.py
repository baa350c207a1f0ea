"""A snapshot is first stored separately. It is deleted if no peer can complete it; otherwise it becomes ours."""

import pytest

from calliope.stores.replica_store import LogPage
from crdts import VersionVector
from replication.core.effects import Install, MergeStates, Read, ReadStates, Remember, Stage
from replication.core.messages import Cursor, Digest, Entries, Fence, SnapshotChunk, SnapshotRequest
from tests.unit.replication.core.replicas import Replica, connect, converse, digest, disconnect, entry, vector
from tests.unit.replication.core.transfers import CUT, STATES, asking, assert_equal, chunk, new, old, staged, step_until

ALL_STATES = Cursor(None, 0)


def half_through() -> Replica:
    """A replica that has stored a state from anna, and knows ben, who deleted nothing."""
    return asking().hear("anna", chunk(states=(STATES["a"],), following=Cursor("a")))


def in_the_middle_of_it() -> Replica:
    """A replica that has stored a complete snapshot, but has not installed it yet."""
    zoe = half_through()
    zoe.is_slow = True
    zoe.hear("anna", chunk(Cursor("a"), states=(STATES["b"],), following=ALL_STATES))
    zoe.store_until(MergeStates)
    zoe.hear("anna", chunk(ALL_STATES, entries=(entry("anna~1", 4, "events"),)))
    zoe.store_until(MergeStates)
    assert isinstance(zoe.waiting[0], MergeStates)
    return zoe


def test_nothing_else_is_accepted_during_installation_and_all_transfers_restart_after_it():
    """Otherwise, operations in the states would be ordered, and sent, after entries that depend on them."""
    zoe = in_the_middle_of_it()
    zoe.take_sent()
    zoe.hear("ben", Entries((entry("ben~1", 1),)))
    zoe.is_slow = False
    zoe.store()
    assert zoe.held["anna~1"] >= 4
    assert zoe.held["ben~1"] == 0
    beginning = max(message.beginning for message in zoe.messages(Digest, "ben"))
    zoe.hear("ben", Entries((entry("ben~1", 1),), beginning))
    assert zoe.held["ben~1"] == 1


# Staging --------------------------------------------------------------------------------------------------------------


def test_states_are_installed_only_when_all_have_arrived():
    anna, zoe = old(), new()
    connect(anna, zoe)
    step_until(anna, zoe, lambda: len(zoe.parts) == 3)
    assert (zoe.states, zoe.held) == ({}, vector())
    converse(anna, zoe)
    assert_equal(anna, zoe)
    zoe.wait(1.0)
    assert (zoe.parts, "bootstrap" in zoe.facts) == ({}, False)


def test_a_replica_that_is_receiving_a_snapshot_still_sends_its_own_entries_and_snapshots():
    zoe = half_through()
    zoe.take_sent()
    zoe.write()
    assert [[sent.number for sent in message.entries] for message in zoe.messages(Entries, "ben")] == [[1]]
    zoe.hear("ben", SnapshotRequest(Cursor()))
    assert [given.states for given in zoe.messages(SnapshotChunk)] == [()]


def test_after_a_crash_what_is_staged_is_not_asked_for_again():
    anna, zoe = old(), new()
    connect(anna, zoe)
    step_until(anna, zoe, lambda: len(zoe.parts) == 2)
    disconnect(anna, zoe)
    zoe.start()
    zoe.meet("ben").do(zoe.core.connected(0.0, "anna"))
    zoe.hear("anna", digest("anna", vector(anna=5), floor=vector(anna=3)))
    assert zoe.messages(SnapshotRequest) == [SnapshotRequest(Cursor("b"), vector(anna=5))]


def test_operations_after_the_cut_that_states_contain_come_as_entries():
    zoe = asking()
    zoe.hear("anna", chunk(states=(STATES["a"],), following=ALL_STATES, reach=vector(anna=6)))
    zoe.hear("anna", chunk(ALL_STATES))
    assert (staged(zoe), zoe.held) == (["a"], vector())
    zoe.hear("anna", digest("anna", vector(anna=6), floor=vector(anna=3)))
    zoe.wait(1.0)
    assert zoe.messages(SnapshotRequest)[-1] == SnapshotRequest(ALL_STATES, CUT)
    zoe.hear("anna", chunk(ALL_STATES, entries=(entry("anna~1", 6),)))
    assert (zoe.held, zoe.states) == (vector(anna=6), {"a": STATES["a"]})


def test_an_entry_that_arrived_by_another_route_is_not_staged():
    zoe = asking()
    zoe.hear("anna", chunk(states=(STATES["a"],), following=ALL_STATES))
    zoe.hear("ben", Entries((entry("anna~1", 1, "events"),)))
    given = (entry("anna~1", 1, "events"), entry("anna~1", 2, "events"))
    zoe.hear("anna", chunk(ALL_STATES, entries=given, following=Cursor(None, 2)))
    assert [sent.number for sent in zoe.parts[2].entries] == [2]


def test_a_peer_that_cannot_continue_the_snapshot_is_asked_for_a_new_one_after_a_while():
    zoe = half_through()
    zoe.do(zoe.core.disconnected(zoe.now, "anna"))
    zoe.meet("carla", vector(anna=4), floor=vector(anna=3))
    zoe.wait(4.0)
    assert zoe.take_sent(SnapshotRequest) == []
    zoe.wait(2.0)
    assert zoe.take_sent(SnapshotRequest) == [("carla", SnapshotRequest(Cursor()))]
    assert "bootstrap" not in zoe.facts
    zoe.hear("carla", chunk(cut=vector(anna=4), states=(STATES["c"],), reach=vector(anna=4)))
    assert (zoe.states, zoe.held) == ({"c": STATES["c"]}, vector(anna=4))


def test_a_peer_that_deleted_later_operations_cannot_continue_the_snapshot():
    zoe = half_through()
    zoe.do(zoe.core.disconnected(zoe.now, "anna"))
    zoe.meet("carla", vector(anna=9), floor=vector(anna=6))
    zoe.wait(6.0)
    assert zoe.take_sent(SnapshotRequest) == [("carla", SnapshotRequest(Cursor()))]


def test_a_partial_snapshot_with_entries_beyond_a_fence_is_deleted():
    """No remaining replica will ever receive it, so it would only be in our states."""
    zoe = asking()
    zoe.hear("anna", chunk(states=(STATES["a"],), following=Cursor("a"), reach=vector(anna=5, carla=2)))
    zoe.do(zoe.core.disconnected(zoe.now, "anna"))
    zoe.meet("ben", fences=[Fence("carla", vector(carla=1))])
    zoe.wait(1.0)
    assert ("bootstrap" in zoe.facts, zoe.wait(1.0).parts) == (False, {})


@pytest.mark.parametrize(
    "beyond", [chunk(reach=vector(anna=5, carla=2)), chunk(entries=(entry("carla~1", 1, "events"),))]
)
def test_a_chunk_with_entries_beyond_a_fence_is_ignored(beyond):
    zoe = asking()
    zoe.hear("ben", digest("ben", fences=[Fence("carla", vector())]))
    zoe.hear("anna", beyond)
    assert (zoe.parts, zoe.held, zoe.refused) == ({}, vector(), [])


def test_a_snapshot_whose_cut_arrived_by_another_route_is_discarded():
    zoe = half_through()
    zoe.do(zoe.core.disconnected(zoe.now, "anna"))
    zoe.wait(1.0)
    assert "bootstrap" in zoe.facts
    zoe.hear("ben", Entries(tuple(entry("anna~1", number) for number in range(1, 6))))
    zoe.wait(2.0)
    assert (zoe.parts, "bootstrap" in zoe.facts) == ({}, False)


def test_a_chunk_that_is_being_stored_survives_its_connection_and_another_peer_continues():
    zoe = asking()
    zoe.is_slow = True
    zoe.hear("anna", chunk(states=(STATES["a"],), following=Cursor("a")))
    zoe.do(zoe.core.disconnected(0.0, "anna"))
    zoe.is_slow = False
    zoe.store()
    assert staged(zoe) == ["a"]
    assert zoe.messages(SnapshotRequest) == []
    zoe.meet("ben", vector(anna=5))
    zoe.hear("ben", digest("ben", vector(anna=5), floor=vector(anna=3)))
    assert zoe.messages(SnapshotRequest, "ben") == [SnapshotRequest(Cursor("a"), vector(anna=5))]


def test_a_digest_reports_the_entries_in_stored_parts_so_that_their_numbers_are_not_reused():
    zoe = half_through()
    (told,) = {message.staged for message in zoe.wait(1.0).messages(Digest)}
    assert told == CUT
    anna = Replica()
    anna.write(4)
    anna.facts["members"] = b"\x81\xa3zoe\xa0"
    anna.start()
    anna.do(anna.core.connected(0.0, "zoe"))
    said = digest("zoe", vector(anna=4))
    anna.hear("zoe", Digest(said.own, said.floor, staged=vector(anna=5)))
    assert anna.core.log_id == "anna~2"


# Installing -----------------------------------------------------------------------------------------------------------


def test_a_replica_that_is_installing_a_snapshot_sends_no_snapshots():
    zoe = in_the_middle_of_it()
    zoe.take_sent()
    zoe.hear("ben", SnapshotRequest(Cursor()), digest("ben"))
    assert zoe.take_sent(SnapshotChunk) == []
    zoe.hear("anna", digest("anna", vector(anna=9), floor=vector(anna=8)))
    assert zoe.take_sent(SnapshotRequest) == []
    zoe.is_slow = False
    zoe.store()
    assert (zoe.held, sorted(zoe.states)) == (vector(anna=5), ["a", "b"])


@pytest.mark.parametrize("merges", range(3))
def test_a_replica_that_crashes_while_installing_a_snapshot_continues_without_peers(merges):
    zoe = in_the_middle_of_it()
    for _ in range(merges):
        zoe.do(zoe.core.merged(zoe.now, zoe.waiting.pop(0))) if merges == 1 else zoe.store_until(Install)
    zoe.is_slow = False
    zoe.start()
    assert zoe.core._parts.holdings.is_whole is False
    zoe.wait(0.0)
    assert (zoe.held, sorted(zoe.states)) == (vector(anna=5), ["a", "b"])
    assert zoe.core._parts.holdings.is_whole
    assert "bootstrap" not in zoe.facts


def test_a_part_that_cannot_be_read_is_tried_again_in_the_next_round():
    zoe = in_the_middle_of_it()
    part = zoe.parts.pop(2)
    zoe.is_slow = False
    zoe.store()
    assert (sorted(zoe.states), zoe.held) == (["a"], vector())
    zoe.parts[2] = part
    zoe.wait(1.0)
    assert (sorted(zoe.states), zoe.held) == (["a", "b"], vector(anna=5))


def test_nothing_is_installed_before_the_snapshot_is_recorded_as_complete():
    zoe = half_through()
    zoe.is_slow = True
    part = zoe.parts.pop(1)
    zoe.hear("anna", chunk(Cursor("a")))
    (remember,) = zoe.waiting
    assert isinstance(remember, Remember)
    zoe.waiting.clear()
    zoe.do(zoe.core.failed(zoe.now, remember))
    zoe.do(zoe.core.part_loaded(zoe.now, part))
    assert zoe.waiting == []
    zoe.parts[1] = part
    zoe.is_slow = False
    zoe.wait(1.0)
    assert (zoe.held, zoe.states) == (vector(anna=5), {"a": STATES["a"]})


def test_entries_of_a_removed_replica_count_after_a_snapshot_with_them_is_installed():
    zoe = asking()
    zoe.hear("anna", chunk(states=(STATES["a"],), following=Cursor("a"), reach=vector(anna=5)))
    zoe.is_slow = True
    zoe.hear("anna", chunk(Cursor("a")))
    zoe.hear("ben", digest("ben", fences=[Fence("anna", vector(anna=2))]))
    zoe.is_slow = False
    zoe.store()
    assert zoe.held == vector(anna=5)
    (removed,) = [member for member in zoe.core.members(0.0) if member.state == "removed"]
    assert removed.vector == vector(anna=5)


def test_entries_that_arrived_by_another_route_are_not_received_again():
    zoe = half_through()
    zoe.hear("anna", chunk(Cursor("a"), following=ALL_STATES))
    zoe.is_slow = True
    zoe.hear("anna", chunk(ALL_STATES, entries=(entry("anna~1", 1, "events"),)))
    zoe.hear("ben", Entries((entry("anna~1", 1, "events"),)))
    zoe.is_slow = False
    zoe.store()
    assert zoe.held == vector(anna=5)
    assert [entry.number for entry in zoe.log.page(VersionVector(), 0, 1 << 30).entries] == [1]


def test_late_results_for_a_finished_snapshot_change_nothing():
    zoe = new().meet("anna").wait(0.0)
    merge, stage = MergeStates((STATES["a"],)), Stage("anna", 1, chunk())
    for effects in (
        zoe.core.staged(0.0, stage),
        zoe.core.merged(0.0, merge),
        zoe.core.failed(0.0, merge),
        zoe.core.part_loaded(0.0, None),
    ):
        assert (effects.persist, effects.read, effects.send) == ([], [], [])
    assert zoe.wait(1.0).refused == []


# Sending --------------------------------------------------------------------------------------------------------------


def _epoch(replica: Replica) -> int:
    """Return the name of a replica's only connection, as a read contains it."""
    (link,) = replica.core._parts.neighbours
    return link.epoch


def load(anna: Replica, read: ReadStates) -> None:
    anna.do(anna.core.states_loaded(0.0, read, [STATES["a"]], "a", anna.held, complete=True))


def test_pages_read_for_an_ended_connection_are_not_sent():
    anna = old().meet("zoe")
    read = ReadStates("zoe", "", 1_000, _epoch(anna))
    anna.do(anna.core.disconnected(0.0, "zoe"))
    load(anna, read)
    anna.meet("zoe")
    load(anna, read)
    load(anna, ReadStates("zoe", "", 1_000, _epoch(anna)))
    asked_by_nobody = Read("zoe", vector(), 0, 1_000, _epoch(anna), for_snapshot=True)
    anna.do(anna.core.loaded(0.0, asked_by_nobody, LogPage([], 5, 5)))
    assert anna.take_sent() == []


def test_data_already_read_is_not_sent_if_operations_after_the_cut_were_dropped_meanwhile():
    anna = old().meet("zoe").hear("zoe", SnapshotRequest(Cursor(), vector(anna=4)))
    anna.take_sent()
    anna.compact(5)
    load(anna, ReadStates("zoe", "", 1_000, _epoch(anna)))
    read = Read("zoe", vector(), 0, 1_000, _epoch(anna), for_snapshot=True)
    anna.do(anna.core.loaded(0.0, read, LogPage([], 5, 5)))
    anna.hear("zoe", SnapshotRequest(Cursor(), vector(anna=4)))
    assert anna.take_sent(SnapshotChunk) == []


def test_states_are_sent_with_a_bound_on_what_they_may_contain():
    anna = old().meet("zoe")
    anna.hear("zoe", SnapshotRequest(Cursor(), vector(anna=4)))
    (given,) = anna.messages(SnapshotChunk)
    assert (given.cut, given.reach) == (vector(anna=4), vector(anna=5))
