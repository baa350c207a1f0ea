"""The promises of a replica's store about the data beside its log: states, snapshots and facts."""
# ruff: noqa: D102 - the name of a test is a sentence

import pytest

from calliope.errors import (
    LogGapError,
)
from calliope.stores.replica_store import ReplicaStore, StoredState
from calliope.stores.versioned import log_entry
from calliope.testing.log_entries import NOTHING, entries_of, events, present_states, whole_log
from crdts import VersionVector


class ReplicaStateContract:
    """Saving states, forgetting the operations that they contain, and remembering facts."""

    async def test_states_are_saved_with_the_checkpoint(self, replica: ReplicaStore) -> None:
        await replica.receive(entries_of("paris~1", 1, 2))
        states = [StoredState(key, "GCounter", key.encode()) for key in ("b", "a", "ab", "\U0001f600", "\ufeff", "B")]
        await replica.save_states(states, checkpoint=1)
        assert replica.checkpoint == 1
        await replica.save_states([StoredState("a", "ORSet", bytes(300_000))])
        assert replica.checkpoint == 1
        assert await replica.load_state("a") == StoredState("a", "ORSet", bytes(300_000))
        assert await replica.load_state("b") == states[0]
        assert await replica.load_state("nothing") is None
        found = await replica.states(limit=10, bodies=False)
        assert [(state.key, state.body) for state in found] == [(key, b"") for key in sorted(s.key for s in states)]
        assert [s.key for s in await replica.states(prefix="a", limit=10)] == ["a", "ab"]
        assert [s.key for s in await replica.states(prefix="a", after="a", limit=10)] == ["ab"]
        assert [s.key for s in await replica.states(after="a", limit=2)] == ["ab", "b"]
        assert [s.key for s in await replica.states(prefix="\U0001f600", limit=2)] == ["\U0001f600"]
        assert [s.type_name for s in await replica.states(prefix="a", limit=1)] == ["ORSet"]
        await replica.save_states([], checkpoint=2)
        assert replica.checkpoint == 2

    async def test_an_absent_state_deletes_the_state_or_replaces_it(self, replica: ReplicaStore) -> None:
        await replica.receive(entries_of("paris~1", 1))
        old = [StoredState(key, "GCounter", b"old") for key in ("a", "ab", "b")]
        await replica.save_states(old)
        new = StoredState("c", "GCounter", b"")
        await replica.save_states([StoredState.absent("a"), new, StoredState.absent("never saved")], checkpoint=1)
        assert replica.checkpoint == 1
        for key in ("a", "never saved"):
            assert await replica.load_state(key) in (None, StoredState.absent(key))
        assert await present_states(replica) == [*old[1:], new]
        again = StoredState("a", "ORSet", b"again")
        await replica.save_states([again, StoredState.absent("b")])
        assert await replica.load_state("a") == again
        assert await present_states(replica) == [again, old[1], new]

    async def test_forgotten_operations_are_in_states_only(self, replica: ReplicaStore) -> None:
        await replica.receive(entries_of("paris~1", 1, 2))
        await replica.receive([log_entry("rome~1", 1, "events", [events()]), *entries_of("rome~1", 2, 3)])
        with pytest.raises(ValueError, match="cannot be forgotten"):
            await replica.forget_operations(through=1)
        await replica.save_states([], checkpoint=4)
        await replica.forget_operations(through=4)
        assert (replica.floor.to_dict(), replica.vector.to_dict()) == (
            {"paris~1": 2, "rome~1": 2},
            {"paris~1": 2, "rome~1": 3},
        )
        assert [(entry.log_id, entry.number) for entry in await whole_log(replica)] == [("rome~1", 1), ("rome~1", 3)]
        await replica.forget_operations(through=4)
        await replica.receive(entries_of("paris~1", 1, 2, 3))
        assert replica.vector == {"paris~1": 3, "rome~1": 3}
        assert replica.log_tail.position == 6

    async def test_positions_go_on_when_the_newest_entries_are_forgotten(self, replica: ReplicaStore) -> None:
        await replica.receive(entries_of("paris~1", 1, 2))
        await replica.save_states([], checkpoint=2)
        await replica.forget_operations(through=2)
        page = await replica.read_log(have=NOTHING, after=0, bytes_max=1)
        assert (page.entries, page.through, page.head) == ([], 2, 2)
        await replica.receive(entries_of("paris~1", 3))
        assert replica.log_tail.position == 3
        page = await replica.read_log(have=NOTHING, after=2, bytes_max=1)
        assert ([entry.number for entry in page.entries], page.head) == ([3], 3)

    async def test_a_snapshot_may_be_jumped_over(self, replica: ReplicaStore) -> None:
        await replica.receive(entries_of("paris~1", 1))
        snapshot = VersionVector({"paris~1": 5, "rome~1": 2})
        with pytest.raises(LogGapError):
            await replica.receive(entries_of("paris~1", 7), snapshot=snapshot)
        await replica.receive([log_entry("paris~1", 4, "events", [events()])], snapshot=snapshot)
        assert (replica.vector.to_dict(), replica.floor.to_dict()) == ({"paris~1": 4}, {"paris~1": 3})
        await replica.receive(entries_of("paris~1", 6), snapshot=snapshot)
        await replica.install_snapshot(snapshot)
        assert (replica.vector.to_dict(), replica.floor.to_dict()) == (
            {"paris~1": 6, "rome~1": 2},
            {"paris~1": 5, "rome~1": 2},
        )
        await replica.receive([*entries_of("paris~1", 7), *entries_of("rome~1", 1, 2, 3)])
        assert replica.vector == {"paris~1": 7, "rome~1": 3}
        assert [(e.log_id, e.number) for e in await whole_log(replica)] == [
            ("paris~1", 1),
            ("paris~1", 4),
            ("paris~1", 6),
            ("paris~1", 7),
            ("rome~1", 3),
        ]

    async def test_facts_are_remembered_until_they_are_forgotten(self, replica: ReplicaStore) -> None:
        await replica.remember("members", b"1")
        await replica.remember("fence", b"")
        await replica.remember("members", b"2")
        assert await replica.remembered() == {"members": b"2", "fence": b""}
        await replica.remember("fence", None)
        await replica.remember("nothing", None)
        assert await replica.remembered() == {"members": b"2"}
