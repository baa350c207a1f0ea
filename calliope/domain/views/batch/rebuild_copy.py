"""The copy of a `SqlView` that a rebuild or `verify` fills: its place, and what it needs only while it is a copy."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from uuid import uuid4

from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

from calliope.domain.projections.copies import KeptCopy, UnusableCopyError
from calliope.domain.projections.errors import OffsetMovedError
from calliope.domain.views.batch.fence import Fence
from calliope.domain.views.engines.engine import transaction
from calliope.domain.views.engines.postgres import engine_beside, is_postgres
from calliope.domain.views.switching.sqlite_switch import fingerprint_in, remove_file
from calliope.domain.views.tables.definitions import Definition
from calliope.domain.views.tables.offsets import entry_of, label_copy, label_of_copy
from calliope.domain.views.tables.published import unpublish


@dataclass
class RebuildCopy:
    """The state of a copy, in a SQLite file or a PostgreSQL schema of its own.

    Attributes:
        kept: the terms on which the copy outlasts its rebuild.
        is_resumed: whether an earlier rebuild has left these tables, with their rows.
        fence: keeps the handlers from changing the tables in use. None on SQLite, where those are in another file.
        holder: the id of this rebuild. The copy's label has it until the copy is lost or another process takes it.
        unlogged: the tables that the switch must make logged again; see `unpublish`.
    """

    kept: KeptCopy = field(default_factory=KeptCopy)
    is_resumed: bool = False
    fence: Fence | None = None
    holder: str = field(default_factory=lambda: uuid4().hex)
    unlogged: Sequence[str] = ()

    async def check_held(self, connection: AsyncConnection, name: str) -> None:
        """Refuse a copy that was lost with a connection. Its search path would lead on to the tables in use."""
        if self.fence is not None and (await entry_of(connection, "")).view_id != self.holder:
            raise UnusableCopyError(name)

    @asynccontextmanager
    async def held(self, engine: AsyncEngine, beside: AsyncEngine) -> AsyncIterator[None]:
        """Label the tables of a copy in PostgreSQL, and check after the block that it was not lost."""
        kept, fence = self.kept, self.fence
        assert fence is not None
        async with transaction(engine) as connection:  # first, or subscribers would get the label
            self.unlogged = await unpublish(connection, fence.beside)
        if self.unlogged:  # only this process knows which tables the switch must make logged again
            kept.facts, kept.stays, kept.obstacle = {}, False, "its database publishes all tables"
        async with transaction(beside) as connection:
            await label_copy(connection, kept.fingerprint, self.holder)
        try:
            yield
        except OffsetMovedError:
            async with transaction(beside) as connection:
                await self.check_held(connection, fence.name)
            raise
        if fence.is_strict:  # without its copy, the view was compared with itself
            async with transaction(beside) as connection:
                await self.check_held(connection, fence.name)


@asynccontextmanager
async def copy_in_file(path: Path, original: Path | None, kept: KeptCopy) -> AsyncIterator[RebuildCopy]:
    """Make room for a copy in a SQLite file, or resume the one that is there. Remove it afterwards unless it stays."""
    if not (is_resumed := bool(kept.facts) and kept.accepts(await fingerprint_in(path))):
        remove_file(path)
    try:
        if not is_resumed and original is not None:
            path.touch(original.stat().st_mode & 0o666)  # noqa: ASYNC240 - the copy of a private file is private
        yield RebuildCopy(kept, is_resumed)
    finally:
        if not kept.stays:
            remove_file(path)


@asynccontextmanager
async def copy_in_schema(
    engine: AsyncEngine,
    name: str,
    definitions: Sequence[Definition],
    tables: frozenset[str],
    kept: KeptCopy,
    *,
    is_strict: bool,
) -> AsyncIterator[tuple[AsyncEngine, str, RebuildCopy]]:
    """Do the same in a schema of PostgreSQL, and also provide its engine and its name."""
    if not is_postgres(engine):
        raise TypeError(
            f"a view in {engine.dialect.name} cannot be rebuilt next to itself, only one in PostgreSQL or in a"
            " SQLite file that is given by its path or URL; else let a second projection fill another view"
        )

    async def can_resume(schema: str) -> bool:
        async with transaction(engine) as connection:
            return kept.accepts((await label_of_copy(connection, schema)).lineage)

    async with engine_beside(engine, name, definitions, kept, can_resume) as (beside, schema, is_resumed):
        yield beside, schema, RebuildCopy(kept, is_resumed, Fence(name, schema, tables, is_strict))
