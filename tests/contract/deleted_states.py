"""Calliope's own stores delete the state of a key. The published contract also accepts storing the absent state."""

from pathlib import Path

from calliope.stores.replica_store import ReplicaStore, StoredState

STATES = [StoredState(f"key {number:03}", "GCounter", b"state") for number in range(100)]
KEPT = STATES[70::10]


async def delete_most_states(store: ReplicaStore) -> None:
    await store.save_states(STATES)
    keys = [state.key for state in STATES if state not in KEPT]
    await store.save_states([StoredState.absent(key) for key in [*keys, "never saved"]])


async def check_that_they_are_gone(store: ReplicaStore) -> None:
    assert [await store.load_state(key) for key in (STATES[0].key, "never saved")] == [None, None]
    assert await store.states(limit=200) == KEPT
    assert [state.key for state in await store.states(limit=2, bodies=False)] == [state.key for state in KEPT[:2]]


class DeletesStates:
    async def test_nothing_is_left_of_a_deleted_state(self, replica: ReplicaStore) -> None:
        await delete_most_states(replica)
        await check_that_they_are_gone(replica)

    async def test_the_last_state_of_a_key_in_one_call_counts(self, replica: ReplicaStore) -> None:
        first, second = STATES[:2]
        await replica.save_states([first, StoredState.absent(first.key), StoredState.absent(second.key), second])
        assert await replica.states(limit=5) == [second]


class DurablyDeletesStates(DeletesStates):
    async def test_nothing_is_left_of_a_deleted_state_after_opening_again(
        self, tmp_path: Path, anyio_backend: object
    ) -> None:
        store = await self.open_store(tmp_path)
        await delete_most_states(store)
        await store.aclose()
        store = await self.open_store(tmp_path)
        try:
            await check_that_they_are_gone(store)
        finally:
            await store.aclose()
