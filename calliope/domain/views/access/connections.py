"""`ViewConnections`: opens the engines of one view, lends their connections, and closes them."""

import os
from collections.abc import Collection
from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path

import anyio
from sqlalchemy import Engine, Table
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

from calliope.domain.views.access.moments import for_one_query
from calliope.domain.views.access.opening import Engines, open_file, open_given, open_shared_pool
from calliope.domain.views.engines.engine import options_of, sqlite_file_of, transaction
from calliope.domain.views.engines.postgres import is_postgres
from calliope.domain.views.engines.postgres_engines import needs_postgres_engine, postgres_engine
from calliope.domain.views.engines.postgres_pool import Kind
from calliope.domain.views.engines.sqlite_driver import is_shared_memory
from calliope.domain.views.engines.sqlite_place import DjangoConnection, SqlitePlace, is_open_here, note_closing
from calliope.stores.sqlite.files.open_file import OpenFile

Database = str | os.PathLike[str] | AsyncEngine | Engine | DjangoConnection


class ViewConnections:
    """A view has its own engines for a SQLite file, a shared pool for PostgreSQL, or the user's `AsyncEngine`.

    Attributes:
        sqlite: the place of a SQLite file that the view opens itself, or None.
        on_postgres: whether the database is PostgreSQL.
        options: further arguments for the engines of that file.
    """

    def __init__(self, database: Database, readers: int) -> None:
        self._database, self._readers, self.options = database, readers, options_of(database)
        self.sqlite: SqlitePlace | None = None
        if isinstance(database, AsyncEngine):
            self.on_postgres = is_postgres(database)
        elif needs_postgres_engine(database):
            postgres_engine(database)  # to check it now; the open view has the engine of its pool
            self.on_postgres = True
        else:
            self.sqlite, self.on_postgres = SqlitePlace(database), False
        self._engines: Engines | None = None  # None while the view is not open
        self._open_file: OpenFile | None = None

    @property
    def is_open(self) -> bool:
        """Whether this process has called `open`, and not yet `close`."""
        return is_open_here(self)

    def open(self, mapped_tables: Collection[Table]) -> Path | None:
        """Create the engines, and return the path of `sqlite`. They connect at their first use."""
        if self.sqlite is not None:
            path = self.sqlite.open()
            self._engines = open_file(self, path, self._readers, mapped_tables, self.options)
            return path
        if isinstance(self._database, AsyncEngine):
            self._engines = open_given(self, self._database)
        else:
            self._engines = open_shared_pool(self, self._database, self._readers)
        return None

    def watch_file(self, path: Path) -> None:
        """Refuse further use if a file, which exists by now, is deleted or replaced."""
        if not is_shared_memory(path):
            self._open_file = OpenFile(path)
            self._open_file.forget_log()  # connections come and go, and each one checks the log that it uses

    def writing(self) -> AsyncEngine:
        """Return the engine for writes, unless its next connection would create an empty file or open a replacement."""
        return self._usable().writing

    def reading(self) -> AsyncEngine:
        """Return the engine for queries, with the same check."""
        return self._usable().reading

    def turn(self, kind: Kind) -> AbstractAsyncContextManager[None]:
        """Wait until a reader is free."""
        turns = None if self._engines is None else self._engines.turns
        return nullcontext() if turns is None else turns.turn(self, kind)

    def querying(self, *, is_select: bool = False) -> AbstractAsyncContextManager[AsyncConnection]:
        """Provide a connection for one query."""
        engines = self._usable()
        if is_select and engines.selects_without_transaction:
            return transaction(engines.reading, level="AUTOCOMMIT")
        return for_one_query(engines.reading)

    def file(self) -> Path | None:
        """Return the SQLite file, even if the view was given an engine."""
        return sqlite_file_of(self.writing())

    async def close(self) -> None:
        """Close what the view has opened, also after a cancellation. A user's engine stays open."""
        engines, self._engines, self._open_file = self._engines, None, None
        if engines is not None:
            with anyio.CancelScope(shield=True):
                await engines.close()
        if self.sqlite is not None and self.is_open:  # a forked process leaves the files of its parent alone
            self.sqlite.close()
        note_closing(self)

    def _usable(self) -> Engines:
        if self._open_file is not None:
            self._open_file.check()
        if self._engines is None:
            raise RuntimeError("the view is not open: use `async with SqlView(…) as view`")
        return self._engines
