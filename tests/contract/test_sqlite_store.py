from pathlib import Path

import pytest

from calliope.stores.sqlite import SqliteStore
from calliope.testing import (
    DurableEventStoreContract,
)
from tests.contract.sqlite_store import SqliteStoreContract
from tests.helpers.event_loops import trio_only_in_soak


class TestSqliteStore(SqliteStoreContract):
    pass


@pytest.mark.slow  # the same code as above, except for one setting
@trio_only_in_soak
class TestRelaxedSqliteStore(DurableEventStoreContract):
    async def open_store(self, folder: Path) -> SqliteStore:
        return await SqliteStore.open(folder / "journal.db", durability="relaxed")
