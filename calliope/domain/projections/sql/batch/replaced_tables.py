"""`TableCheck`: notices that tables of a view were replaced, as by `pg_restore --table`.

The offset may then claim events that these tables lack. No row is read, so this cannot see `DELETE` or `INSERT`.

The entry keeps a number for each table: `<CRC-32 of its name>:<number>,…`. A table that it does not list is accepted.

PostgreSQL gives a table a new file when it is created or truncated, and writes the row of its type again when it is
renamed. So the number is `<file>.<transaction of that row>`. A whole restore warns too: an old entry that was restored
alone looks the same. On SQLite the number is 1, and `Witnesses` tell whether the table is still the same.
"""

import json
import logging
import re
from collections.abc import Collection, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple
from zlib import crc32

from sqlalchemy import text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.batch.witnesses import Witnesses, in_other_files
from calliope.domain.projections.sql.claims import filled_tables
from calliope.domain.projections.sql.definitions import NAME, Definition, table_places, without_comments
from calliope.domain.projections.sql.engine import file_of, quoted, translated
from calliope.domain.projections.sql.offsets import OFFSETS, Entry, entry_of, keep_entry
from calliope.domain.projections.sql.postgres import is_denied, is_postgres
from calliope.domain.projections.sql.postgres_shape import spellings
from calliope.stores.postgres.client.outages import is_read_only

MISSING_KEPT = 32
"""The numbers of this many dropped tables are kept, because a restore may bring them back."""

_MAY_REPLACE = re.compile(r"(?i)\b(?:TRUNCATE|RENAME\s+TO|(?:DROP|CREATE|UNLOGGED)\s+TABLE)\b|^\s*CLUSTER\b").search
_REPLACED_IN_SQLITE = re.compile(
    rf"(?i)\b(?:DROP\s+TABLE(?:\s+IF\s+EXISTS)?|CREATE\s+TABLE|ALTER\s+TABLE(?=[^;(]*\bRENAME\s+TO\b)|RENAME\s+TO)"
    rf"\s+(?:{NAME}\.)?({NAME})"
).findall

# `age` counts from the id of the current transaction.
_FILES = text("""
    WITH RECURSIVE tables (oid) AS (
        SELECT to_regclass(name)::oid FROM json_array_elements_text(CAST(CAST(:names AS text) AS json)) AS name
        UNION SELECT inhrelid FROM pg_inherits JOIN tables ON tables.oid = inhparent
    )
    SELECT nspname::text || '.' || relname::text AS name, relfilenode || '.' || pg_type.xmin::text AS number,
        age(pg_class.xmin) <= 0 AS is_new
    FROM tables JOIN pg_class USING (oid) JOIN pg_namespace ON pg_namespace.oid = relnamespace
    JOIN pg_type ON pg_type.oid = reltype
    WHERE relkind IN ('r', 'p')
    """)

_REPLACED = (
    "the tables %s of projection %r were replaced or emptied. Nothing is wrong if their rows were kept, as by a"
    f" migration or VACUUM FULL, or if all its tables and {OFFSETS.name} come from one backup. Otherwise rebuild the"
    " view: it can lack events, count them twice or have forgotten people. No worker repeats this warning"
)
_UNCHECKED = (
    "projection %r cannot notice that one of its tables is restored alone, because it may not %s. Allow that, or"
    " rebuild the view after such a restore"
)
_NEEDED = {"postgresql": "read pg_class, pg_inherits and pg_type", "sqlite": "list, create and drop triggers"}
_IN_OTHER_FILES = (
    f"the tables %s of projection %r are not in the file that has {OFFSETS.name}, so it cannot notice that one file is"
    " restored alone. In WAL mode, a crash can also commit only one file. Rebuild the view after either, or give it an"
    " engine whose main file has these tables"
)

_logger = logging.getLogger(__name__)


class _Change(NamedTuple):
    """What differs from the last look.

    Attributes:
        replaced: the tables of which to warn.
        files: the next value of `Entry.files`.
    """

    replaced: list[str]
    files: str


class TableCheck:
    """The check of one open view.

    Args:
        definitions: those of the view.
        is_on: False for a view that is being rebuilt.

    Attributes:
        precedes_batches: whether to check before each batch. A handler has replaced a table, which can hide a restore.
    """

    def __init__(self, definitions: Sequence[Definition], *, is_on: bool) -> None:
        self._definitions, self._is_on, self._has_checked_places = definitions, is_on, False
        self.precedes_batches = False

    async def is_due(self, connection: AsyncConnection, name: str, entry: Entry) -> bool:
        """Return whether `settle` has something to do. Call this before the other methods; it needs no lock."""
        try:
            if self._is_on and not self._has_checked_places and await file_of(connection):
                if apart := await in_other_files(connection, table_places(connection, self._definitions).values()):
                    _logger.warning(_IN_OTHER_FILES, apart, name)
                self._has_checked_places = True
            return self._is_on and await self._change(connection, name, entry) is not None and bool(entry.owned)
        except DBAPIError as error:
            if not _is_forbidden(error):
                raise
        self._give_up(connection, name)
        return False

    async def settle(self, locked: AbstractAsyncContextManager[AsyncConnection], name: str) -> None:
        """Warn of tables that were replaced, and accept them. `locked` provides a transaction."""
        try:
            async with locked as connection:
                entry = await entry_of(connection, name, locked=True)
                await keep_entry(connection, name, await self._accept(connection, name, entry))
        except DBAPIError as error:  # a view that is up to date may be read-only here. Its writer then checks it
            if not (is_read_only(error) or is_denied(error) or "readonly database" in str(error.orig)):
                raise

    async def after_claim(self, connection: AsyncConnection, name: str) -> None:
        """Accept the tables that this transaction has claimed, without a warning."""
        entry = await entry_of(connection, name)
        await keep_entry(connection, name, await self._accept(connection, name, entry, is_quiet=True))

    async def after_batch(self, connection: AsyncConnection, name: str, entry: Entry, sent: Collection[str]) -> Entry:
        """Accept the tables that the statements of a batch have replaced. Return the entry that it must save."""
        replacing = list(filter(_may_replace, sent))
        return await self._accept(connection, name, entry, replacing) if replacing and entry.owned else entry

    async def _accept(
        self, connection: AsyncConnection, name: str, entry: Entry, own: Collection[str] = (), *, is_quiet: bool = False
    ) -> Entry:
        if not self._is_on or (change := await self._change(connection, name, entry, own)) is None:
            return entry
        self.precedes_batches |= bool(own)
        places = self._places(connection, entry)
        if change.replaced and not is_quiet and (entry.position or await filled_tables(connection, places)):
            _logger.warning(_REPLACED, change.replaced, name)
        if not is_postgres(connection):
            try:
                await (await Witnesses.read(connection, name)).renew(places)
            except DBAPIError as error:
                if not _is_forbidden(error):
                    raise
                self._give_up(connection, name)
                return entry
        return replace(entry, files=change.files)

    async def _change(
        self, connection: AsyncConnection, name: str, entry: Entry, own: Collection[str] = ()
    ) -> _Change | None:
        """Return None if nothing differs. In a batch, `own` has its statements that may replace tables."""
        before = dict(pair.partition(":")[::2] for pair in entry.files.split(",") if pair)
        places = self._places(connection, entry)
        if is_postgres(connection):
            offsets = ".".join(map(quoted, filter(None, (translated(connection, None), OFFSETS.name))))
            rows = (await connection.execute(_FILES, {"names": json.dumps([*spellings(places), offsets])})).all()
            now = {_key(row.name): row.number for row in rows}
            changed = {row.name for row in rows if before.get(_key(row.name)) != row.number}
            by_batch = {row.name for row in rows if own and row.is_new}
        elif await file_of(connection):
            kept = (await Witnesses.read(connection, name)).kept(places)
            now = dict.fromkeys(map(_key, kept), "1")
            changed = {table for table, is_kept in kept.items() if not is_kept or _key(table) not in before}
            named = (each for statement in own for each in _REPLACED_IN_SQLITE(without_comments(statement)))
            by_batch = {each.strip("\"'`[]").lower() for each in named}
        else:
            return None
        if not changed:
            return None
        missing = [(key, number) for key, number in before.items() if key not in now][:MISSING_KEPT]
        return _Change(
            sorted(table for table in changed - by_batch if _key(table) in before),
            ",".join(f"{key}:{number}" for key, number in (*sorted(now.items()), *missing)),
        )

    def _places(self, connection: AsyncConnection, entry: Entry) -> list[str]:
        """Return its own tables too, because a worker with fewer definitions may have made the last claim."""
        places = table_places(connection, self._definitions)
        return [places.get(table, table) for table in places.keys() | (entry.owned or ())]

    def _give_up(self, connection: AsyncConnection, name: str) -> None:
        self._is_on = False
        _logger.warning(_UNCHECKED, name, _NEEDED[connection.dialect.name])


def _is_forbidden(error: DBAPIError) -> bool:
    return is_denied(error) or getattr(error.orig, "sqlite_errorname", "") == "SQLITE_AUTH"


@lru_cache(256)
def _may_replace(statement: str) -> bool:
    return _MAY_REPLACE(statement) is not None


def _key(table: str) -> str:
    return f"{crc32(table.encode()):08x}"
