from tests.contract.sqlite_store import SqliteStoreContract


class TestSqliteStore(SqliteStoreContract):
    pass
