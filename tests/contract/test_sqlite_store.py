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
class TestRelaxedSqliteStore(DurableEventStoreContract):
    @pytest.fixture(params=["asyncio", pytest.param("trio", marks=pytest.mark.soak)])
    def anyio_backend(self, request: pytest.FixtureRequest) -> str:
        """Both event loops. The store only differs in a setting, so one loop is only used in long test runs."""
        return str(request.param)

    async def open_store(self, folder: Path) -> SqliteStore:
        return await SqliteStore.open(folder / "journal.db", durability="relaxed")
