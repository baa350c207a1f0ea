"""All contracts that the SQLite store keeps, for each platform that runs them."""

from pathlib import Path

from calliope.stores.sqlite import SqliteStore
from calliope.testing import (
    ConditionalStoreContract,
    DurableEventStoreContract,
    DurableRemovingStoreContract,
    DurableReplicaStoreContract,
    SearchingStoreContract,
)
from tests.contract.deleted_states import DurablyDeletesStates


class SqliteStoreContract(
    DurableEventStoreContract,
    DurableReplicaStoreContract,
    DurableRemovingStoreContract,
    SearchingStoreContract,
    ConditionalStoreContract,
    DurablyDeletesStates,
):
    async def open_store(self, folder: Path) -> SqliteStore:
        return await SqliteStore.open(folder / "journal.db")
