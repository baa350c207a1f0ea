"""Replicas that need deleted log entries get states instead: in chunks, resumable, and from any peer that has them."""

import pytest

from calliope.stores.replica_store import LogPage, StoredState
from calliope.stores.versioned import LogEntry
from replication.core.effects import Effects, Install, MergeStates, Read, Receive, Stage
from replication.core.messages import (
    Acknowledgement,
    Cursor,
    Digest,
    Entries,
    Heartbeat,
    Question,
    SnapshotChunk,
    SnapshotRequest,
)
from replication.core.settings import Settings
from replication.engine.progress_log import ProgressLog
from tests.unit.replication.core.replicas import Replica, connect, converse, digest, disconnect, entry, vector
from tests.unit.replication.core.transfers import (
    CUT,
    STATES,
    asking,
    assert_equal,
    chunk,
    events,
    new,
    old,
    staged,
    step,
    step_until,
)

# Complete transfers ---------------------------------------------------------------------------------------------------


def test_a_new_replica_receives_states_then_events_then_newer_entries():
    anna, zoe = old(), new()
    connect(anna, zoe)
    converse(anna, zoe)
    assert_equal(anna, zoe)
    assert zoe.held == vector(anna=5)
    assert events(zoe) == [("anna~1", 1), ("anna~1", 4)]
    assert zoe.log.state.floor == vector(anna=5)
    anna.write()
    zoe.write()
    converse(anna, zoe)
    assert_equal(anna, zoe)


def test_a_replica_that_was_offline_also_receives_the_states():
    anna, zoe = Replica(), new()
    connect(anna, zoe)
    anna.write_event().write()
    converse(anna, zoe)
    disconnect(anna, zoe)
    anna.write(4).write_event()
    anna.states = dict(STATES)
    anna.compact(5)
    zoe.write(2)
    connect(anna, zoe)
    converse(anna, zoe)
    assert_equal(anna, zoe)
    assert zoe.held == vector(anna=7, zoe=2)


def test_a_replica_that_lacks_no_deleted_entries_requests_no_states():
    anna, zoe = old(), new()
    connect(anna, zoe)
    converse(anna, zoe)
    disconnect(anna, zoe)
    connect(anna, zoe)
    assert all(not isinstance(message, SnapshotRequest) for _, message in zoe.take_sent())


def test_states_come_in_chunks():
    anna, zoe = old(), new()
    connect(anna, zoe)
    counts = [
        len(persist.states)
        for persist in zoe.stored_while(lambda: converse(anna, zoe))
        if isinstance(persist, MergeStates)
    ]
    assert counts == [2, 2, 1]
    assert zoe.states == STATES


def test_nothing_is_passed_on_before_the_snapshot_is_complete():
    """Entries that are written meanwhile may depend on operations that only the states contain."""
    anna, zoe, ben = old(), new(), Replica("ben")
    connect(zoe, ben)
    converse(zoe, ben)
    connect(anna, zoe)
    for _ in range(30):
        if "bootstrap" in zoe.facts:
            assert not [message for peer, message in zoe.sent if peer == "ben" and isinstance(message, Entries)]
        step(anna, zoe, ben, steps=1)
    assert "bootstrap" not in zoe.facts
    assert zoe.held == vector(anna=5)
    converse(anna, zoe, ben)
    assert_equal(zoe, ben)


# Interrupted transfers ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("steps", range(1, 16))
def test_an_interrupted_snapshot_is_resumed_where_it_was(steps):
    anna, zoe = old(), new()
    connect(anna, zoe)
    step(anna, zoe, steps=steps)
    taken = set(zoe.states)
    disconnect(anna, zoe)
    anna.write()
    connect(anna, zoe)
    requests = [message for _, message in zoe.sent if isinstance(message, SnapshotRequest)]
    assert all(taken - {"a", "b"} <= {"c", "d", "e"} for _ in requests)
    converse(anna, zoe)
    assert_equal(anna, zoe)


@pytest.mark.parametrize("steps", range(1, 16))
def test_a_snapshot_is_resumed_after_a_crash(steps):
    anna, zoe = old(), new()
    connect(anna, zoe)
    step(anna, zoe, steps=steps)
    disconnect(anna, zoe)
    zoe.start()
    connect(anna, zoe)
    converse(anna, zoe)
    assert_equal(anna, zoe)


def test_an_unanswered_request_is_repeated():
    zoe = new().meet("anna", vector(anna=5))
    zoe.hear("anna", digest("anna", vector(anna=5), floor=vector(anna=3)))
    assert zoe.messages(SnapshotRequest) == [SnapshotRequest(Cursor())]
    zoe.wait(4.0)
    assert zoe.messages(SnapshotRequest) == []
    zoe.wait(2.0)
    assert zoe.messages(SnapshotRequest) == [SnapshotRequest(Cursor())]


def test_over_a_lossy_transport_a_lost_part_is_asked_for_again_soon():
    settings = Settings(ordered=False, batch_bytes=1)
    anna, zoe = old(settings=settings), new(settings)
    connect(anna, zoe)
    step_until(anna, zoe, lambda: len(zoe.parts) == 2 and zoe.messages(SnapshotRequest))
    zoe.wait(1.0)  # the request was lost, and earlier answers came at once
    assert zoe.messages(SnapshotRequest)


def test_over_a_lossy_transport_a_lost_request_for_entries_is_repeated_at_its_position():
    settings = Settings(ordered=False, batch_bytes=1)
    anna, zoe = old(settings=settings), new(settings)
    connect(anna, zoe)
    step_until(anna, zoe, lambda: any(type(m) is SnapshotRequest and m.cursor.after_position for _, m in zoe.sent))
    [lost] = zoe.messages(SnapshotRequest)
    assert zoe.wait(0.03).messages(SnapshotRequest) == [lost]


def test_if_a_peer_does_not_answer_another_one_with_states_is_asked():
    """It may be receiving a snapshot itself, and wait for ours."""
    zoe = asking_one_of_two()
    zoe.wait(6.0)
    assert zoe.take_sent(SnapshotRequest) == [("ben", SnapshotRequest(Cursor()))]
    zoe.hear("ben", chunk(states=(STATES["a"],), following=Cursor("a")))
    assert zoe.take_sent(SnapshotRequest) == [("ben", SnapshotRequest(Cursor("a"), CUT))]
    zoe.wait(6.0)
    assert zoe.take_sent(SnapshotRequest) == [("anna", SnapshotRequest(Cursor("a"), CUT))]
    zoe.wait(6.0)
    assert zoe.take_sent(SnapshotRequest) == [("ben", SnapshotRequest(Cursor("a"), CUT))]
    zoe.hear("ben", chunk(Cursor("a"), following=Cursor(None, 0))).hear("ben", chunk(Cursor(None, 0)))
    assert (zoe.held, "bootstrap" in zoe.facts) == (vector(anna=5), False)


def test_a_late_answer_counts_even_if_another_peer_was_asked_meanwhile():
    zoe = asking_one_of_two()
    zoe.wait(6.0)
    zoe.take_sent()
    zoe.hear("anna", chunk(states=(STATES["a"],), following=Cursor("a")))
    zoe.hear("ben", chunk(states=(STATES["b"],), following=Cursor("b")))
    assert staged(zoe) == ["a"]
    assert zoe.take_sent(SnapshotRequest) == [("anna", SnapshotRequest(Cursor("a"), CUT))]


def test_a_peer_that_lacks_entries_of_the_snapshot_is_not_asked_to_continue_it():
    zoe = asking()
    zoe.meet("carla", vector(anna=4), floor=vector(anna=3))
    zoe.hear("anna", chunk(states=(STATES["a"],), following=Cursor("a")))
    zoe.take_sent()
    zoe.wait(6.0)
    assert zoe.take_sent(SnapshotRequest) == [("anna", SnapshotRequest(Cursor("a"), CUT))]


def test_the_next_page_of_events_is_requested_from_the_same_peer():
    zoe = asking_one_of_two()
    zoe.hear("anna", chunk(following=Cursor(None, 0)))
    zoe.hear("anna", chunk(Cursor(None, 0), entries=(entry("anna~1", 1, "events"),), following=Cursor(None, 2)))
    assert zoe.take_sent(SnapshotRequest)[-1] == ("anna", SnapshotRequest(Cursor(None, 2), CUT, vector(anna=1)))
    zoe.hear("ben", chunk(Cursor(None, 2), following=None))
    zoe.wait(6.0)
    assert zoe.take_sent(SnapshotRequest) == [("ben", SnapshotRequest(Cursor(None, 0), CUT, vector(anna=1)))]


def asking_one_of_two() -> Replica:
    """A replica that requested states from anna, and could also have asked ben."""
    zoe = new().meet("anna", vector(anna=5), floor=vector(anna=3))
    return zoe.meet("ben", vector(anna=5), floor=vector(anna=3))


@pytest.mark.parametrize("kind", [Stage, MergeStates, Receive, Install])
def test_a_snapshot_continues_after_a_part_could_not_be_stored(kind):
    anna, zoe = old(), new()
    connect(anna, zoe)
    zoe.is_slow = True
    for _ in range(50):
        zoe.store_until(kind)
        if zoe.waiting:
            break
        step(anna, zoe, steps=1)
    assert isinstance(zoe.waiting[0], kind)
    zoe.fail()
    zoe.is_slow = False
    zoe.wait(1.0)
    converse(anna, zoe)
    assert_equal(anna, zoe)


# Invalid answers ------------------------------------------------------------------------------------------------------


def test_a_chunk_that_was_not_requested_is_ignored():
    zoe = asking()
    states = (STATES["a"],)
    zoe.hear("ben", chunk(states=states)).hear("anna", chunk(Cursor("q"), states=states))
    assert (zoe.parts, zoe.refused) == ({}, [])
    zoe.hear("anna", chunk(states=states, following=Cursor("a")))
    zoe.hear("anna", chunk(Cursor("a"), vector(anna=6), states=(STATES["b"],)))
    zoe.hear("anna", chunk(states=(STATES["c"],)))
    assert (staged(zoe), zoe.refused) == (["a"], [])
    assert new().meet("anna").hear("anna", chunk(states=states)).parts == {}


def test_a_chunk_that_comes_twice_is_stored_once():
    zoe = asking()
    zoe.is_slow = True
    zoe.hear("anna", *[chunk(states=(STATES["a"],), following=Cursor("a"))] * 2)
    assert [type(persist) for persist in zoe.waiting].count(Stage) == 1


WRONG = LogEntry("anna~1", 1, "events", 0, b"")


@pytest.mark.parametrize(
    ("lie", "why"),
    [
        (chunk(cut=vector(zoe=1)), "zoe~1 has a number that was never written"),
        (chunk(entries=(WRONG,)), "with a wrong checksum"),
        (chunk(reach=vector(zoe=1)), "zoe~1 has a number that was never written"),
        (chunk(entries=(entry("anna~1", 7, "events"),)), "sent anna~1:7 outside of its snapshot"),
        (chunk(entries=(entry("anna~1", 2, "operations"),)), "sent anna~1:2 outside of its snapshot"),
        (chunk(states=(StoredState("b", "GSet", b"1"), StoredState("a", "GSet", b"1"))), "not in the order"),
    ],
    ids=["our future", "wrong checksum", "our future in states", "a gap", "operations", "unsorted"],
)
def test_a_false_chunk_ends_the_connection_and_changes_nothing(lie, why):
    zoe = asking().hear("anna", lie)
    ((peer, reason),) = zoe.refused
    assert peer == "anna"
    assert why in reason
    assert (zoe.parts, zoe.states, zoe.held, "bootstrap" in zoe.facts) == ({}, {}, vector(), False)


def test_an_empty_snapshot_is_installed_at_once():
    zoe = asking().hear("anna", chunk())
    assert zoe.held == vector(anna=5)
    assert "bootstrap" not in zoe.facts


# Which peer is asked --------------------------------------------------------------------------------------------------


def test_a_request_is_answered_only_when_it_is_known_what_the_peer_holds():
    """In an unordered network, the chunk may arrive before the first digest, when only old information is known."""
    anna = old()
    anna.do(anna.core.connected(0.0, "zoe"))
    anna.take_sent()
    anna.hear("zoe", SnapshotRequest(Cursor()))
    assert anna.take_sent() == []
    anna.hear("zoe", digest("zoe"), SnapshotRequest(Cursor()))
    assert len(anna.take_sent(SnapshotChunk)) == 1


def test_a_request_for_a_cut_that_we_do_not_hold_is_not_answered():
    anna = old().meet("zoe").hear("zoe", SnapshotRequest(Cursor("c"), vector(anna=6)))
    assert anna.sent == []


def test_only_entries_missing_from_both_the_states_and_the_peer_are_sent():
    anna = old().meet("zoe")
    anna.hear("zoe", SnapshotRequest(Cursor(None, 0), vector(anna=4), vector(anna=1)))
    (given,) = anna.messages(SnapshotChunk)
    assert [sent.number for sent in given.entries] == [4, 5]
    assert given.following is None


def test_events_come_in_pages():
    anna = Replica(settings=Settings(batch_bytes=50))
    anna.write_event().write().write_event().write_event()
    anna.compact(2)
    anna.meet("zoe").hear("zoe", SnapshotRequest(Cursor(None, 0), vector(anna=4)))
    (first,) = anna.messages(SnapshotChunk)
    assert ([sent.number for sent in first.entries], first.following) == ([1], Cursor(None, 2))


def test_a_request_that_is_repeated_while_events_are_read_is_answered_by_events_only():
    """The second page must not be treated like ordinary entries, because these may depend on entries not held here."""
    anna = old().meet("zoe")
    page = LogPage([entry("anna~1", 4, "events")], 5, 5)
    first, second = (Read("zoe", vector(), 0, 1_000, _epoch(anna), for_snapshot=True) for _ in range(2))
    anna.hear("zoe", SnapshotRequest(Cursor(None, 0), vector(anna=5)))
    anna.take_sent()
    anna.do(anna.core.loaded(0.0, first, page))
    anna.do(anna.core.loaded(0.0, second, page))
    assert {type(message) for _, message in anna.take_sent()} == {SnapshotChunk}


def _epoch(replica: Replica) -> int:
    """Return the name of a replica's only connection, as a read contains it."""
    (link,) = replica.core._parts.neighbours
    return link.epoch


def test_installing_a_snapshot_restarts_the_transfers_of_all_peers():
    zoe = asking()
    zoe.take_sent()
    zoe.hear("anna", chunk())
    assert {(message.beginning, message.own.vector) for message in zoe.messages(Digest)} == {(1, vector(anna=5))}
    assert zoe.wait(0.0).take_sent(Heartbeat) != []


def half_way() -> Replica:
    """A replica that has staged one part of anna's snapshot, and is still connected with ben, who holds nothing."""
    zoe = asking()
    zoe.hear("anna", chunk(states=(STATES["a"],), following=Cursor("a")))
    zoe.do(zoe.core.disconnected(zoe.now, "anna"))
    return zoe


def test_half_a_snapshot_is_awaited_while_only_a_new_replica_is_heard():
    zoe = half_way().wait(2)
    assert zoe.core.snapshot_progress is not None
    assert staged(zoe) == ["a"]


@pytest.mark.parametrize("restored", [vector(), vector(anna=1)])
def test_half_a_snapshot_is_dropped_if_its_source_was_restored_and_no_member_can_continue_it(restored):
    zoe = half_way().meet("anna", restored, incarnation=2).wait(1).wait(1).wait(1)
    assert zoe.core.snapshot_progress is None
    assert staged(zoe) == []


def test_half_a_snapshot_of_a_restored_source_is_kept_for_an_absent_member_but_not_awaited():
    zoe = half_way()
    zoe.do(zoe.core.disconnected(zoe.now, "ben"))
    zoe.meet("anna", vector(anna=1), incarnation=2).wait(1).wait(1).wait(1)
    assert zoe.core.snapshot_progress is None
    assert staged(zoe) == ["a"]


def test_storing_snapshot_progress_is_retried_after_a_failure():
    zoe = asking()
    zoe.is_slow = True
    zoe.hear("anna", chunk(states=(STATES["a"],), following=Cursor("a")))
    remember = zoe.waiting.pop(0)
    zoe.do(zoe.core.failed(0.0, remember))
    zoe.is_slow = False
    zoe.store()
    assert "bootstrap" not in zoe.facts
    zoe.wait(0.0)
    assert "bootstrap" in zoe.facts


def test_an_acknowledgement_may_lift_a_peer_over_the_floor():
    anna = old().meet("zoe")
    assert anna.take_sent(Entries) == []
    anna.hear("zoe", Acknowledgement(vector(anna=4)))
    (message,) = anna.messages(Entries)
    assert [sent.number for sent in message.entries] == [5]


def test_a_question_may_lift_a_peer_over_the_floor():
    anna = old().meet("zoe").hear("zoe", Question("zoe", 1, vector(anna=4)))
    (message,) = anna.messages(Entries)
    assert [sent.number for sent in message.entries] == [5]


def test_a_snapshot_whose_last_chunk_is_on_its_way_to_the_disk_is_not_asked_for_again():
    zoe = asking()
    zoe.is_slow = True
    zoe.hear("anna", chunk(states=(STATES["a"],)))
    zoe.take_sent()
    zoe.wait(20.0)
    assert zoe.messages(SnapshotRequest) == []


def test_states_are_sent_however_long_they_take_to_read():
    anna = old().meet("zoe")
    [read] = anna.core.receive(anna.now, "zoe", SnapshotRequest(Cursor())).read
    anna.wait(8).do(Effects(read=[read]))
    assert anna.messages(SnapshotChunk)


def test_entries_are_sent_however_long_they_take_to_read():
    anna = Replica().write(3)
    anna.do(anna.core.connected(anna.now, "zoe"))
    [read] = anna.core.receive(anna.now, "zoe", digest("zoe")).read
    anna.wait(8).take_sent()
    anna.do(Effects(read=[read]))
    assert anna.messages(Entries)


def test_states_that_were_read_slowly_do_not_claim_the_cut_of_a_later_request():
    anna = old().meet("zoe")
    [first] = anna.core.receive(anna.now, "zoe", SnapshotRequest(Cursor())).read
    states, before = list(anna.states.values()), anna.held
    anna.write().core.receive(anna.now, "zoe", SnapshotRequest(Cursor()))
    [answer] = anna.core.states_loaded(anna.now, first, states, "e", anna.held, complete=True).send
    assert answer.message.cut == before


def test_a_replica_that_keeps_dropping_a_snapshot_says_why_once(caplog):
    zoe, log, held = new(), ProgressLog(), vector(ben=2)
    zoe.do(zoe.core.remove(0, "ben", is_known=True))
    zoe.meet("anna", held, floor=held)
    counts = []
    for _ in range(5):
        zoe.hear("anna", SnapshotChunk(Cursor(), held, (), (), Cursor(None, 0), held)).wait(6)
        log.note(zoe.core.snapshot_progress, zoe.now)
        counts.append(sum(record.levelname == "WARNING" for record in caplog.records))
    assert counts == [0, 0, 1, 1, 1]
    assert "anna sends late writes of ben, which is removed here" in caplog.text
