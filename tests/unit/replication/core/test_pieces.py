"""A large state reaches a newcomer in pieces."""

from random import Random

import pytest
from msgspec.structs import replace

from calliope.stores.replica_store import StoredState
from replication.core.message_fields import STATE_BYTES_MAX
from replication.core.messages import Cursor, LargeChunk, Piece, PieceRequest, SnapshotChunk, SnapshotRequest
from replication.core.settings import Settings
from replication.core.snapshots.progress import SnapshotProgress
from tests.unit.replication.core.replicas import Replica, connect, converse, disconnect
from tests.unit.replication.core.transfers import assert_equal, new, old, step_until


def large(seed: int = 0) -> StoredState:
    return StoredState("b", "gcounter", Random(seed).randbytes(950))


@pytest.fixture
def anna() -> Replica:
    anna = old(settings=Settings(piece_bytes=100))
    anna.states["b"] = large()
    return anna


@pytest.fixture
def zoe(anna) -> Replica:
    """A newcomer to which the fourth of ten pieces is on its way."""
    zoe = new()
    connect(anna, zoe)
    step_until(anna, zoe, lambda: [piece.offset for piece in pieces(anna)] == [300])
    return zoe


def pieces(replica: Replica) -> list[Piece]:
    return [message for _, message in replica.sent if isinstance(message, Piece)]


def test_a_state_arrives_as_it_was_when_its_first_piece_was_sent(anna, zoe):
    assert len(pieces(anna)[0].content) == 100
    anna.states["b"] = large(1)
    converse(anna, zoe)
    assert zoe.states["b"] == large()


def test_a_lost_piece_is_requested_again_and_a_repeated_one_is_ignored(anna, zoe):
    [late] = anna.messages(Piece)
    [request] = zoe.wait(6).messages(PieceRequest)
    assert request.offset == 300
    converse(anna.hear("zoe", request), zoe.hear("anna", late))
    assert_equal(anna, zoe)


@pytest.mark.parametrize(("seed", "offset"), [(0, 300), (1, 0)], ids=["unchanged", "changed"])
def test_a_new_connection_continues_only_with_the_same_state(anna, zoe, seed, offset):
    disconnect(anna, zoe)
    anna.states["b"] = large(seed)
    connect(anna, zoe)
    step_until(anna, zoe, lambda: bool(pieces(anna)))
    assert pieces(anna)[0].offset == offset
    converse(anna, zoe)
    assert_equal(anna, zoe)


def restart(anna: Replica, zoe: Replica) -> int:
    """Restart the newcomer, and return the offset of the first piece that it is sent afterwards."""
    disconnect(anna, zoe)
    zoe.start()
    zoe.wait(1)
    connect(anna, zoe)
    step_until(anna, zoe, lambda: bool(pieces(anna)))
    return pieces(anna)[0].offset


@pytest.mark.parametrize(("seed", "offset"), [(0, 800), (1, 0)], ids=["unchanged", "changed"])
def test_a_restart_continues_only_with_the_same_state(anna, zoe, seed, offset):
    step_until(anna, zoe, lambda: [piece.offset for piece in pieces(anna)] == [900])
    anna.states["b"] = large(seed)
    assert restart(anna, zoe) == offset
    converse(anna, zoe)
    assert_equal(anna, zoe)
    assert not zoe.wait(1).pieces


def test_on_a_slow_connection_each_piece_is_stored(anna, zoe):
    for offset in (400, 500):
        zoe.wait(1).hear("anna", *anna.messages(Piece))
        assert restart(anna, zoe) == offset


def test_a_restart_does_not_fetch_the_large_state_before_the_current_one_again(anna, zoe):
    anna.states["d"] = StoredState("d", "gcounter", large(1).body)
    step_until(anna, zoe, lambda: len(zoe.parts) == 1)
    step_until(anna, zoe, lambda: [piece.offset for piece in pieces(anna)] == [500])
    assert restart(anna, zoe) == 400


def test_a_wrong_piece_that_was_stored_is_fetched_again(anna, zoe):
    [piece] = anna.messages(Piece)
    zoe.hear("anna", replace(piece, content=bytes(100)))
    assert restart(anna, zoe) == 400
    converse(anna, zoe)
    disconnect(anna, zoe)
    zoe.refused.clear()
    connect(anna, zoe)
    converse(anna, zoe)
    assert_equal(anna, zoe)


def test_the_chunk_is_requested_again_if_no_piece_comes(zoe):
    assert zoe.wait(40).messages(SnapshotRequest)


def test_a_damaged_piece_stages_nothing(anna, zoe):
    [piece] = anna.messages(Piece)
    converse(anna, zoe.hear("anna", replace(piece, content=bytes(100))))
    assert zoe.refused == [("anna", "sent pieces of a state that do not match its checksum")]
    assert not zoe.parts


def test_a_large_chunk_without_a_state_is_refused(anna, zoe):
    zoe.hear("anna", LargeChunk(SnapshotChunk(Cursor(), anna.held, (), (), None), 1, 1))
    assert zoe.refused == [("anna", "sent a large chunk without a state")]


def test_a_state_beyond_the_limit_is_refused_by_name(anna, zoe):
    zoe.hear("anna", LargeChunk(SnapshotChunk(Cursor(), anna.held, (large(),), (), None), STATE_BYTES_MAX + 1, 1))
    [(_, reason)] = zoe.refused
    assert reason.startswith("has 536870913 bytes in the key 'b', but a replica can receive at most 536870912")


def test_the_sender_drops_the_state_when_the_peer_has_caught_up(anna, zoe):
    [piece] = pieces(anna)
    converse(anna, zoe)
    assert not anna.wait(1).hear("zoe", PieceRequest(piece.checksum, 0)).messages(Piece)


def test_a_newcomer_says_how_far_its_snapshot_is(anna, zoe):
    progress = zoe.core.snapshot_progress
    assert (progress.phase, progress.peer, progress.key, progress.percent) == ("keys", "anna", "b", 31)
    assert str(progress).startswith("receiving the keys of a snapshot from anna: 3")
    assert str(progress).endswith(" bytes received, 31% of the key 'b'")
    disconnect(anna, zoe)
    assert zoe.core.snapshot_progress == SnapshotProgress("waiting", "", progress.received_bytes)
    connect(anna, zoe)
    step_until(anna, zoe, lambda: zoe.core.snapshot_progress.phase == "entries")
    assert zoe.core.snapshot_progress.received_bytes == sum(len(state.body) for state in anna.states.values())
    converse(anna, zoe)
    assert zoe.core.snapshot_progress is anna.core.snapshot_progress is None
