"""Cores that give and take states in place of deleted log entries."""

from collections.abc import Callable

from calliope.stores.replica_store import StoredState
from replication.core.messages import Cursor, SnapshotChunk
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import Replica, converse, vector

STATES = {key: StoredState(key, "gcounter", key.encode()) for key in ("a", "b", "c", "d", "e")}


def old(replica_id: str = "anna", settings: Settings | None = None) -> Replica:
    """A replica that deleted its operations 1 to 3, written between two events; its states contain them."""
    old = Replica(replica_id, settings=settings)
    old.write_event().write(2).write_event().write()
    old.states = dict(STATES)
    return old.compact(3)


def new(settings: Settings | None = None) -> Replica:
    return Replica("zoe", settings=settings)


def step(*replicas: Replica, steps: int) -> None:
    """Deliver a number of messages."""
    converse(*replicas, steps=steps)


def step_until(one: Replica, other: Replica, has_come: Callable[[], bool]) -> None:
    """Deliver messages until a condition is true."""
    for _ in range(100):
        if has_come():
            return
        step(one, other, steps=1)
    raise AssertionError("it never came")


def assert_equal(one: Replica, other: Replica) -> None:
    assert one.held == other.held
    assert one.states == other.states
    assert events(one) == events(other)
    assert one.refused == other.refused == []


def events(replica: Replica) -> list[tuple[str, int]]:
    page = replica.log.page(vector(), 0, 1 << 30)
    return [(entry.log_id, entry.number) for entry in page.entries if entry.kind == "events"]


def asking() -> Replica:
    """A replica that requested states from anna."""
    zoe = new().meet("anna", vector(anna=5), floor=vector(anna=3))
    zoe.meet("ben")
    return zoe


BEGINNING, CUT = Cursor(), vector(anna=5)


def chunk(cursor=BEGINNING, cut=CUT, states=(), entries=(), following=None, reach=CUT) -> SnapshotChunk:
    return SnapshotChunk(cursor, cut, tuple(states), tuple(entries), following, reach)


def staged(replica: Replica) -> list[str]:
    """Return the keys whose states are stored as parts, but not merged."""
    assert replica.states == {}
    return [state.key for part in replica.parts.values() for state in part.states]
