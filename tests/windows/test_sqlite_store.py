import pytest

from tests.contract import test_sqlite_store


class TestSqliteStore(test_sqlite_store.TestSqliteStore):
    @pytest.fixture
    def anyio_backend(self):
        return "asyncio"
