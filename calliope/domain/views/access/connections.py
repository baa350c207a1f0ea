"""`ViewConnections`: opens the engines of one view, lends their connections, and closes them."""

import os
from collections.abc import Collection
from contextlib import AbstractAsyncContextManager, ExitStack, nullcontext
from pathlib import Path

import anyio
from sqlalchemy import Engine, Table
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

from calliope.domain.sqlite_files import is_journal_or_keys
from calliope.domain.views.access.moments import for_one_query
from calliope.domain.views.engines.borrowing import borrowed
from calliope.domain.views.engines.cancellation import survive_cancellations
from calliope.domain.views.engines.engine import named_file, options_of, sqlite_engine, sqlite_file_of, transaction
from calliope.domain.views.engines.failover import watch_for_failovers
from calliope.domain.views.engines.one_connection import warn_of_one_connection
from calliope.domain.views.engines.postgres import is_postgres
from calliope.domain.views.engines.postgres_engines import is_own, needs_postgres_engine, postgres_engine
from calliope.domain.views.engines.postgres_pool import FILE_READERS, Kind, ReaderTurns, SharedPool, join_pool
from calliope.domain.views.engines.sqlite_driver import is_shared_memory
from calliope.domain.views.engines.sqlite_place import (
    DjangoConnection,
    SqlitePlace,
    is_open_here,
    note_closing,
    note_opening,
)
from calliope.domain.views.engines.together import allow_sending_together
from calliope.domain.views.tables.foreign_keys import needs_enforcing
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
        self._readers, self.options = readers, options_of(database)
        self._pooled = database if needs_postgres_engine(database) else None
        if self._pooled is not None:
            database = postgres_engine(database)  # to check it now; the open view has the engine of its pool
        self.sqlite = None if isinstance(database, AsyncEngine) else SqlitePlace(database)
        self._engine = database if isinstance(database, AsyncEngine) else None
        self.on_postgres = self._engine is not None and is_postgres(self._engine)
        self._pool: SharedPool | None = None
        self._turns: ReaderTurns | None = None
        self._writing: AsyncEngine | None = None
        self._reading: AsyncEngine | None = None
        self._open_file: OpenFile | None = None
        self._borrowing = ExitStack()

    @property
    def is_open(self) -> bool:
        """Whether this process has called `open`, and not yet `close`."""
        return is_open_here(self)

    def open(self, mapped_tables: Collection[Table]) -> Path | None:
        """Create the engines, and return the path of `sqlite`. They connect at their first use."""
        path = None
        if self.sqlite is None:
            self._open_engine(_opened(self._engine))
        else:
            self._open_sqlite(path := self.sqlite.open(), mapped_tables)
        return path

    def watch_file(self, path: Path) -> None:
        """Refuse further use if a file, which exists by now, is deleted or replaced."""
        if not is_shared_memory(path):
            self._open_file = OpenFile(path)
            self._open_file.forget_log()  # connections come and go, and each one checks the log that it uses

    def writing(self) -> AsyncEngine:
        """Return the engine for writes, unless its next connection would create an empty file or open a replacement."""
        return self._usable(self._writing)

    def reading(self) -> AsyncEngine:
        """Return the engine for queries, with the same check."""
        return self._usable(self._reading)

    def turn(self, kind: Kind) -> AbstractAsyncContextManager[None]:
        """Wait until a reader is free."""
        return nullcontext() if self._turns is None else self._turns.turn(self, kind)

    def querying(self, *, is_select: bool = False) -> AbstractAsyncContextManager[AsyncConnection]:
        """Provide a connection for one query."""
        if is_select and self._pool is not None and self._pool.selects_without_transaction:
            return transaction(self.reading(), level="AUTOCOMMIT")
        return for_one_query(self.reading())

    def file(self) -> Path | None:
        """Return the SQLite file, even if the view was given an engine."""
        return sqlite_file_of(self.writing())

    async def close(self) -> None:
        """Close what the view has opened, also after a cancellation. A user's engine stays open."""
        self._open_file = None
        engines, self._writing, self._reading = (self._writing, self._reading), None, None
        pool, self._pool, self._turns = self._pool, None, None
        with anyio.CancelScope(shield=True):
            if pool is not None:
                await pool.leave(self)
            for engine in engines:
                if engine is not None and self.sqlite is not None:
                    await engine.dispose()
        self._borrowing.close()
        if self.sqlite is not None and self.is_open:  # a forked process leaves the files of its parent alone
            self.sqlite.close()
        note_closing(self)

    def _open_engine(self, engine: AsyncEngine) -> None:
        if (file := sqlite_file_of(engine)) is not None and is_journal_or_keys(file):
            raise ValueError(f"a view would damage the journal or keys in {file}: give the path, not an engine")
        note_opening(self, named_file(engine))
        warn_of_one_connection(engine)
        if self._pooled is not None:
            self._turns = self._pool = join_pool(self, self._pooled, self._readers)
            self._engine = self._pool.engine
        if is_own(engine):
            watch_for_failovers(_opened(self._engine), engine if self._pooled is None else self._pooled)
            survive_cancellations(_opened(self._engine))
        else:
            self._borrowing.enter_context(borrowed(engine))
        self._writing = self._reading = self._engine

    def _open_sqlite(self, path: Path, mapped_tables: Collection[Table]) -> None:
        note_opening(self, path)
        in_memory, enforces = is_shared_memory(path), needs_enforcing(mapped_tables)
        self._writing = sqlite_engine(path, begin="IMMEDIATE", foreign_keys=enforces, **self.options)
        if not in_memory:  # there a step is repeated while a table is locked
            allow_sending_together(self._writing)
        # In shared memory, a reader that waits within a transaction would keep a switch from ending.
        self._reading = sqlite_engine(path, begin=None if in_memory else "DEFERRED", max_overflow=-1, **self.options)
        for engine in (self._writing, self._reading):
            survive_cancellations(engine)
        self._turns = ReaderTurns(readers := max(self._readers, FILE_READERS))
        self._turns.join(self, readers)

    def _usable(self, engine: AsyncEngine | None) -> AsyncEngine:
        if self._open_file is not None:
            self._open_file.check()
        return _opened(engine)


def _opened(engine: AsyncEngine | None) -> AsyncEngine:
    if engine is None:
        raise RuntimeError("the view is not open: use `async with SqlView(…) as view`")
    return engine
