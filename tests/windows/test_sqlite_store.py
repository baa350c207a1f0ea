from tests.contract import test_sqlite_store


class TestSqliteStore(test_sqlite_store.TestSqliteStore):
    pass
