from contextlib import closing
from pathlib import Path

import apsw
import pytest

from calliope.stores.sqlite import SqliteStore
from calliope.stores.sqlite.files.page_checksums import VFS_NAME
from calliope.testing import (
    DurableDeletingStoreContract,
    DurableEventStoreContract,
    DurableReplicaStoreContract,
)
from calliope.verification import verify_journal
from tests.contract.long_versions import LongVersionsContract, WithLowThreshold
from tests.contract.sqlite_store import SqliteStoreContract
from tests.helpers.event_loops import trio_only_in_soak


class TestSqliteStore(SqliteStoreContract, DurableDeletingStoreContract):
    pass


@pytest.mark.slow
@trio_only_in_soak
class TestSqliteStoreWithLowThreshold(WithLowThreshold, DurableReplicaStoreContract):
    open_store = SqliteStoreContract.open_store


@trio_only_in_soak
class TestLongVersionsOnSqlite(LongVersionsContract):
    open_store = SqliteStoreContract.open_store

    FORMAT = "PRAGMA user_version"
    BASES = "SELECT position FROM version_base ORDER BY 1"
    DAMAGE = "UPDATE version_base SET version = x'80' WHERE position = {}"
    LOSS = "DELETE FROM version_base WHERE position = {}"

    def column(self, folder: Path, sql: str) -> list:
        with closing(apsw.Connection(str(folder / "journal.db"), vfs=VFS_NAME)) as connection:
            return [value for (value,) in connection.execute(sql)]

    def check_damages(self, folder: Path, count: int) -> None:
        assert len(verify_journal(folder / "journal.db").damages) == count


@pytest.mark.slow  # the same code as above, except for one setting
@trio_only_in_soak
class TestRelaxedSqliteStore(DurableEventStoreContract):
    async def open_store(self, folder: Path) -> SqliteStore:
        return await SqliteStore.open(folder / "journal.db", durability="relaxed")
