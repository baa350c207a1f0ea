from pathlib import Path

from calliope.stores.memory import MemoryStore
from calliope.stores.replica_store import StoredState
from calliope.testing import (
    ConditionalStoreContract,
    DeletingStoreContract,
    EventStoreContract,
    RemovingStoreContract,
    ReplicaStoreContract,
    SearchingStoreContract,
)
from tests.contract.deleted_states import DeletesStates


class TestMemoryStore(
    EventStoreContract,
    RemovingStoreContract,
    ReplicaStoreContract,
    DeletingStoreContract,
    SearchingStoreContract,
    ConditionalStoreContract,
    DeletesStates,
):
    async def open_store(self, folder: Path) -> MemoryStore:
        return MemoryStore()


async def test_the_contract_accepts_a_store_that_keeps_absent_states(anyio_backend: object) -> None:
    class KeepingStore(MemoryStore):
        async def save_states(self, states, *, checkpoint=None):
            await super().save_states([], checkpoint=checkpoint)
            self.saved |= {state.key: state for state in states}

        async def load_state(self, key):
            return self.saved.get(key)

        async def states(self, *, limit):
            return [self.saved[key] for key in sorted(self.saved)][:limit]

    store = KeepingStore()
    store.saved = {}
    await ReplicaStoreContract().test_an_absent_state_deletes_the_state_or_replaces_it(store)
    assert await store.load_state("b") == StoredState.absent("b")
    await store.aclose()
