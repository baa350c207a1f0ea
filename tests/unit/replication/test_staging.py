"""Parts of a received snapshot are stored separately, so an unusable one is detected before it is installed."""

import json
from pathlib import Path

import pytest

from calliope import CorruptRecordError
from calliope.stores.memory import MemoryStore
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from calliope.stores.replica_store import StoredState
from crdts import VersionVector
from replication.core.messages import Cursor, Piece, SnapshotChunk
from replication.engine.staging import StagingArea
from replication.errors import MalformedStateError
from replication.keys.states.incoming import check_states

pytestmark = pytest.mark.anyio

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "newcomer-1.json"


def chunk(key: str) -> SnapshotChunk:
    states = (StoredState(key, "gcounter", b"body"),)
    return SnapshotChunk(Cursor(), VersionVector({"anna~1": 3}), states, (), None, VersionVector({"anna~1": 4}))


async def test_a_part_is_what_was_staged_last_under_its_number():
    area = StagingArea(MemoryStore())
    await area.stage(1, chunk("a"))
    await area.stage(2, chunk("b"))
    await area.stage(2, chunk("c"))
    assert [await area.part(1), await area.part(2)] == [chunk("a"), chunk("c")]


async def test_a_part_that_is_gone_is_not_mistaken_for_another():
    area = StagingArea(MemoryStore())
    await area.stage(1, chunk("a"))
    with pytest.raises(CorruptRecordError, match="part 2 of a snapshot"):
        await area.part(2)
    await area.clear()
    with pytest.raises(CorruptRecordError, match="part 1 of a snapshot"):
        await area.part(1)


async def test_an_unreadable_state_is_detected_before_it_is_staged():
    with pytest.raises(MalformedStateError, match="a"):
        await check_states([StoredState("a", "gcounter", b"no state")])
    with pytest.raises(MalformedStateError):
        await check_states([StoredState("", "gcounter", b"")])


async def test_pieces_and_parts_do_not_replace_each_other():
    area = StagingArea(MemoryStore())
    await area.stage_piece(1, Piece(7, 0, b"piece"))
    await area.stage(1, chunk("a"))
    assert [await area.part(1), await area.piece(1), await area.piece(2)] == [chunk("a"), Piece(7, 0, b"piece"), None]
    await area.clear()
    assert await area.piece(1) is None


async def test_what_a_newcomer_of_0_2_4_stored_is_read():
    sample = {name: bytes.fromhex(stored) for name, stored in json.loads(SAMPLE.read_text()).items()}
    store = MemoryStore()
    await store.save_snapshot(StoredSnapshot("calliope~staged", 2**30 + 1, StoredType("Piece", 1), 0, sample["piece"]))
    assert await StagingArea(store).piece(1) == Piece(7, 1024, b"piece")
