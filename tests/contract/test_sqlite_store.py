from pathlib import Path

import pytest

from calliope.stores.sqlite import SqliteStore
from calliope.testing import (
    ConditionalStoreContract,
    DurableEventStoreContract,
    DurableRemovingStoreContract,
    DurableReplicaStoreContract,
    SearchingStoreContract,
)
from tests.contract.deleted_states import DurablyDeletesStates
from tests.event_loops import trio_only_in_soak


class TestSqliteStore(
    DurableEventStoreContract,
    DurableReplicaStoreContract,
    DurableRemovingStoreContract,
    SearchingStoreContract,
    ConditionalStoreContract,
    DurablyDeletesStates,
):
    async def open_store(self, folder: Path) -> SqliteStore:
        return await SqliteStore.open(folder / "journal.db")


@pytest.mark.slow  # the same code as above, except for one setting
@trio_only_in_soak
class TestRelaxedSqliteStore(DurableEventStoreContract):
    async def open_store(self, folder: Path) -> SqliteStore:
        return await SqliteStore.open(folder / "journal.db", durability="relaxed")
