"""Where a club keeps its journal, archive, keys and views: in files of SQLite, or in schemas of PostgreSQL."""

from contextlib import AsyncExitStack
from itertools import count
from pathlib import Path

import psycopg
from sqlalchemy.ext.asyncio import AsyncEngine, create_async_engine

from calliope.domain.views.engines.postgres import schema_beside
from calliope.personal.key_file import KeyFile
from calliope.personal.key_store import KeyStore
from calliope.personal.postgres_keys import PostgresKeys
from tests.helpers import postgres
from tests.helpers.folders import folder_in_memory


class Files:
    """The places of one story on SQLite. Backups are in `folder` for every store."""

    def __init__(self, stack: AsyncExitStack) -> None:
        self.folder = Path(stack.enter_context(folder_in_memory()))
        self._numbers = count()

    def new_url(self) -> str:
        """Return a place for a journal or an archive."""
        return str(self.folder / f"journal-{next(self._numbers)}.db")

    def open_keys(self) -> KeyStore:
        return KeyFile(self.folder / "keys.db")

    def database(self, stack: AsyncExitStack) -> Path | AsyncEngine:
        """Return the database that all views share."""
        return self.folder / "views.db"

    def leftovers(self) -> bytes:
        """Return what can be read of the views apart from their tables."""
        return b"".join(path.read_bytes() for path in self.folder.glob("views.db*"))

    def journal_files(self) -> bytes:
        """Return the content of the journals, archives and backups that are in files."""
        paths = [*self.folder.glob("journal-*"), *self.folder.glob("backup-*/*")]
        return b"".join(path.read_bytes() for path in paths if path.is_file())


class Schemas(Files):
    """The places of one story on PostgreSQL."""

    def __init__(self, url: str, stack: AsyncExitStack) -> None:
        super().__init__(stack)
        self._url, self._views = url, postgres.new_schema()
        self._beside = [schema_beside(self._views, name) for name in ("ledger", "contacts")]
        self._schemas = [self._views, *self._beside]
        self._keys = self.new_url()
        self._connection = stack.enter_context(psycopg.connect(url, autocommit=True))
        self._connection.execute(f"CREATE SCHEMA {self._views}")
        stack.callback(lambda: self._connection.execute(f"DROP SCHEMA IF EXISTS {', '.join(self._schemas)} CASCADE"))

    def new_url(self) -> str:
        self._schemas.append(postgres.new_schema())
        return postgres.url_of_schema(self._url, self._schemas[-1])

    def open_keys(self) -> KeyStore:
        return PostgresKeys(self._keys)

    def database(self, stack: AsyncExitStack) -> AsyncEngine:
        url = self._url.replace("postgresql://", "postgresql+psycopg://")
        engine = create_async_engine(url, connect_args={"options": f"-c search_path={self._views}"})
        stack.push_async_callback(engine.dispose)
        return engine

    def leftovers(self) -> bytes:
        """Return the rows that killed rebuilds have left."""
        query = "SELECT schemaname, tablename FROM pg_tables WHERE schemaname = ANY(%s)"
        tables = self._connection.execute(query, [self._beside]).fetchall()
        return repr([self._connection.execute(f"TABLE {each}.{table}").fetchall() for each, table in tables]).encode()
