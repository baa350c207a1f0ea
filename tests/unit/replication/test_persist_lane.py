"""Effects are stored in order, and messages are sent afterwards, on the connection for which they were made."""

from random import Random

import anyio
import pytest

from calliope.stores.replica_store import StoredState
from crdts import GCounter, VersionVector
from replication.core.effect_queue import Action
from replication.core.effects import Agreed, Effects, MergeStates, Refuse, Remember, Send, Stage, Unstage
from replication.core.messages import Acknowledgement, Cursor, SnapshotChunk
from replication.core.replica import ReplicaCore
from replication.engine.persist_lane import PersistLane
from replication.engine.staging import StagingArea
from tests.unit.replication.keys.replicators import running, value_of

pytestmark = pytest.mark.anyio

NOTHING = VersionVector()
SAID = Acknowledgement(NOTHING)
END = Agreed("end")


def core_of(store) -> ReplicaCore:
    place = {"log_id": "", "fresh_log_id": "a~01", "vector": store.vector, "floor": store.floor, "head": 0}
    return ReplicaCore("a", **place, facts={}, random=Random(1), now=0.0)


async def carry_out(replica, *works, meanwhile=lambda lane: None) -> list[Action]:
    """Let a lane do some work after a change to the lane; return the actions that store nothing."""
    store, actions = replica.store, []
    core = core_of(store)
    lane = PersistLane(core, store, StagingArea(store), lambda: 0.0, actions.append, lambda: None)
    async with anyio.create_task_group() as tasks:
        await lane.start(replica.replicator._machinery)
        for work in (*works, Effects(persist=[Remember("end", None)], announce=[END])):
            lane.do(work)
        meanwhile(lane)
        tasks.start_soon(lane.run)
        while END not in actions:
            await anyio.lowlevel.checkpoint()
        tasks.cancel_scope.cancel()
    actions.remove(END)
    return actions


async def test_messages_for_a_connection_that_is_gone_are_not_sent_over_the_next():
    async with running() as a:
        waiting = Effects(persist=[Remember("x", b"1")], send=[Send("ben", SAID), Send("carla", SAID)])
        only = Effects(persist=[Remember("y", b"2")], send=[Send("ben", SAID)])
        assert await carry_out(a, waiting, only, meanwhile=lambda lane: lane.forget("ben")) == [Send("carla", SAID)]
        assert {"x": b"1", "y": b"2"}.items() <= (await a.store.remembered()).items()


async def test_a_state_that_cannot_be_merged_is_skipped_and_the_others_are_installed(caplog):
    async with running(log_id="b~01") as b:
        value = await b.replicator.get("good", GCounter)
        value.increment(3)
        await b.replicator.update("good", value)
        (good,) = (await b.replicator._machinery.export_states("", 10**6)).states
    async with running() as a:
        bad = StoredState("bad", "gcounter", b"no state")
        await carry_out(a, Effects(persist=[MergeStates((bad, good)), Remember("done", b"1")]))
        assert await value_of(a, "good", GCounter) == 3
    assert "a state of a snapshot is left out" in caplog.text


async def test_an_unreadable_part_ends_the_connection_of_its_sender_and_is_not_stored():
    async with running() as a:
        bad = SnapshotChunk(Cursor(), NOTHING, (StoredState("bad", "gcounter", b"no state"),), (), None)
        good = SnapshotChunk(Cursor(), NOTHING, (), (), None)
        actions = await carry_out(a, Effects(persist=[Stage("ben", 1, bad), Stage("ben", 2, good)]))
        assert [(type(action), action.peer) for action in actions] == [(Refuse, "ben")]
        assert [part.sequence_number for part in await a.store.list_snapshots("calliope~staged")] == [2]
        await carry_out(a, Effects(persist=[Unstage()]))
        assert await a.store.list_snapshots("calliope~staged") == []
