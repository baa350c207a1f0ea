"""`TableCheck`: notices that tables of a view were replaced, as by `pg_restore --table`.

The offset may then claim events that these tables lack. No row is read, so this cannot see `DELETE` or `INSERT`.

PostgreSQL gives a table a new file when it is created or truncated. So the entry keeps the numbers of the files:
`<CRC-32 of a table's name>:<number>,…`. A whole restore warns too: an old entry that was restored alone looks the same.

On SQLite the entry only says that the tables have their `Witnesses`. If it says nothing, all tables are accepted.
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

from calliope.domain.projections.sql.batch.witnesses import Witnesses
from calliope.domain.projections.sql.definitions import NAME, Definition, table_places
from calliope.domain.projections.sql.engine import file_of, quoted, translated
from calliope.domain.projections.sql.offsets import OFFSETS, Entry, entry_of, keep_entry
from calliope.domain.projections.sql.postgres import is_denied, is_postgres
from calliope.domain.projections.sql.postgres_shape import spellings
from calliope.stores.postgres.client.outages import is_read_only

MISSING_KEPT = 32
"""The numbers of this many dropped tables are kept, because a restore may bring them back."""

_MAY_REPLACE = re.compile(r"(?i)\b(?:TRUNCATE|(?:DROP|ALTER|CREATE|UNLOGGED)\s+TABLE)\b|^\s*CLUSTER\b").search
_REPLACED_IN_SQLITE = re.compile(
    rf"(?i)\b(?:DROP\s+TABLE(?:\s+IF\s+EXISTS)?|(?:ALTER|CREATE)\s+TABLE|RENAME\s+TO)\s+(?:{NAME}\.)?({NAME})"
).findall

# `age` counts from the id of the current transaction.
_FILES = text("""
    WITH RECURSIVE tables (oid) AS (
        SELECT to_regclass(name)::oid FROM json_array_elements_text(CAST(CAST(:names AS text) AS json)) AS name
        UNION SELECT inhrelid FROM pg_inherits JOIN tables ON tables.oid = inhparent
    )
    SELECT nspname::text || '.' || relname::text AS name, relfilenode::text AS number,
        age(pg_class.xmin) <= 0 AS is_new
    FROM tables JOIN pg_class USING (oid) JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE relfilenode <> 0 AND relkind = 'r'
    """)

_WITNESSED = "witnessed"

_REPLACED = (
    "the tables %s of projection %r were replaced or emptied. Nothing is wrong if their rows were kept, as by a"
    f" migration or VACUUM FULL, or if all its tables and {OFFSETS.name} come from one backup. Otherwise rebuild the"
    " view: it can lack events, count them twice or have forgotten people. No worker repeats this warning"
)
_UNCHECKED = (
    "projection %r cannot notice that one of its tables is restored alone, because its role may not read pg_class and"
    " pg_inherits. Grant that, or rebuild the view after such a restore"
)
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
        files: the next value of the entry's field.
    """

    replaced: list[str]
    files: str


class TableCheck:
    """The check of one open view.

    Args:
        definitions: those of the view.
        is_on: False for a view that is being rebuilt.
    """

    def __init__(self, definitions: Sequence[Definition], *, is_on: bool) -> None:
        self._definitions, self._is_on, self._knows_files = definitions, is_on, False

    async def is_due(self, connection: AsyncConnection, name: str, entry: Entry) -> bool:
        """Return whether `settle` has something to do. Call this before the other methods; it needs no lock."""
        if self._is_on and not self._knows_files and await file_of(connection):
            places = table_places(connection, self._definitions).values()
            if apart := await Witnesses(connection, name, places).in_other_files():
                _logger.warning(_IN_OTHER_FILES, apart, name)
            self._knows_files = True
        try:
            return self._is_on and await self._change(connection, name, entry) is not None and bool(entry.owned)
        except DBAPIError as error:
            if not is_denied(error):
                raise
        self._is_on = False
        _logger.warning(_UNCHECKED, name)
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
        entry = replace(await entry_of(connection, name), files="")
        await keep_entry(connection, name, await self._accept(connection, name, entry))

    async def after_batch(self, connection: AsyncConnection, name: str, entry: Entry, sent: Collection[str]) -> Entry:
        """Accept the tables that the statements of a batch have replaced. Return the entry that it must save."""
        replacing = list(filter(_may_replace, sent))
        return await self._accept(connection, name, entry, replacing) if replacing and entry.owned else entry

    async def _accept(self, connection: AsyncConnection, name: str, entry: Entry, own: Collection[str] = ()) -> Entry:
        if not self._is_on or (change := await self._change(connection, name, entry, own)) is None:
            return entry
        if change.replaced and entry.position:
            _logger.warning(_REPLACED, change.replaced, name)
        if not is_postgres(connection):
            await Witnesses(connection, name, self._places(connection, entry)).renew()
        return replace(entry, files=change.files)

    async def _change(
        self, connection: AsyncConnection, name: str, entry: Entry, own: Collection[str] = ()
    ) -> _Change | None:
        """Return None if nothing differs. In a batch, `own` has its statements that may replace tables."""
        if is_postgres(connection):
            return await self._change_of_files(connection, entry, is_batch=bool(own))
        if not await file_of(connection):
            return None
        if not entry.files:
            return _Change([], _WITNESSED)
        replaced = await Witnesses(connection, name, self._places(connection, entry)).replaced()
        named = {each.strip("\"'`[]").lower() for statement in own for each in _REPLACED_IN_SQLITE(statement)}
        return _Change(sorted(replaced - named), _WITNESSED) if replaced else None

    async def _change_of_files(self, connection: AsyncConnection, entry: Entry, *, is_batch: bool) -> _Change | None:
        names, schema = spellings(self._places(connection, entry)), translated(connection, None)
        names.append(".".join(map(quoted, filter(None, (schema, OFFSETS.name)))))
        files = {_key(row.name): row for row in await connection.execute(_FILES, {"names": json.dumps(names)})}
        before = dict(pair.partition(":")[::2] for pair in entry.files.split(",") if pair)
        now = {key: row.number for key, row in files.items()}
        if now.items() <= before.items():
            return None
        changed = [row for key, row in files.items() if before.get(key, row.number) != row.number]
        missing = [(key, number) for key, number in before.items() if key not in now][:MISSING_KEPT]
        return _Change(
            sorted(row.name for row in changed if not (is_batch and row.is_new)),
            ",".join(f"{key}:{number}" for key, number in (*sorted(now.items()), *missing)),
        )

    def _places(self, connection: AsyncConnection, entry: Entry) -> list[str]:
        places = table_places(connection, self._definitions)
        return [places.get(table, table) for table in entry.owned or ()]


@lru_cache(256)
def _may_replace(statement: str) -> bool:
    return _MAY_REPLACE(statement) is not None


def _key(table: str) -> str:
    return f"{crc32(table.encode()):08x}"
