"""Notices that some tables of a view were replaced without the others, as by `pg_restore --table`.

The offset then claims events that these tables lack. No row is read, so this cannot see `DELETE` or `INSERT`.

PostgreSQL gives a table a new file when it is created or truncated. So the entry keeps the numbers of the files:
`<server>,<CRC-32 of a table's name>:<number>,…`. A whole restore changes all of them, also that of the offsets.

SQLite lists tables in the order of their creation, and `VACUUM` and dumps put them before all indexes. So each view has
an empty index, its *witness*, that is newer than its tables.
"""

import json
import logging
import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import lru_cache
from hashlib import blake2s
from zlib import crc32

from sqlalchemy import text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.engine import file_of, quoted, translated
from calliope.domain.projections.sql.offsets import OFFSETS, Entry, entry_of, keep_entry, place_on_server
from calliope.domain.projections.sql.places import lasting
from calliope.domain.projections.sql.postgres import is_postgres
from calliope.stores.postgres.client.outages import is_read_only, sqlstate_of

_NO_PRIVILEGE = "42501"

_REPLACES = re.compile(r"(?i)\b(?:TRUNCATE|CLUSTER|(?:DROP|ALTER)\s+TABLE)\b([^;]*)").findall

_FILES = text("""
    WITH RECURSIVE tables (oid) AS (
        SELECT to_regclass(name)::oid FROM json_array_elements_text(CAST(CAST(:names AS text) AS json)) AS name
        UNION SELECT inhrelid FROM pg_inherits JOIN tables ON tables.oid = inhparent
    )
    SELECT nspname::text || '.' || relname::text, relfilenode::text FROM tables JOIN pg_class USING (oid)
    JOIN pg_namespace ON pg_namespace.oid = relnamespace WHERE relfilenode <> 0""")

# VACUUM moves virtual tables to the end, but not the tables that have their rows.
_FROM_WITNESS = text(
    "SELECT name, type = 'table' AND rootpage = 0 FROM main.sqlite_master WHERE (type = 'table' OR name = :witness)"
    " AND rowid >= (SELECT rowid FROM main.sqlite_master WHERE name = :witness)"
)

_REPLACED = (
    "the tables %s were replaced or emptied, but not all tables of projection %r with its offset. After a restore,"
    " DROP or TRUNCATE, its view can lack events, count them twice or have forgotten people: rebuild it. If the rows"
    " were kept, as by a migration or VACUUM FULL, nothing is wrong. This is logged only once"
)

_logger = logging.getLogger(__name__)


class ReplacedTables:
    """The tables of one projection, as a connection sees them.

    Args:
        connection: a connection to the view's database.
        name: the projection.
        places: the result of `table_places`.
    """

    def __init__(self, connection: AsyncConnection, name: str, places: Mapping[str, str]) -> None:
        self._connection, self._name, self._places = connection, name, places
        self._witness = f"calliope_witness_{blake2s(name.encode(), digest_size=8).hexdigest()}"

    async def are_noted(self, entry: Entry) -> bool:
        """Return whether `settle` has nothing to do. This needs no lock."""
        if not entry.owned:
            return True
        if is_postgres(self._connection):
            return _numbers(await self._files(entry)) == entry.files.partition(",")[2]
        return await file_of(self._connection) is None or await self._newer_than_witness(entry) == []

    async def settle(self) -> None:
        """Warn of tables that were replaced alone, and accept them. The caller has the lock of the entry."""
        entry = await entry_of(self._connection, self._name, locked=True)
        if await self.are_noted(entry):
            return
        if entry.position and (replaced := await self._replaced(entry)):
            _logger.warning(_REPLACED, replaced, self._name)
        await keep_entry(self._connection, self._name, await self.note(entry))

    async def note(self, entry: Entry) -> Entry:
        """Accept the tables as they are now. Return the entry that the caller must save in this transaction."""
        if is_postgres(self._connection):
            return replace(entry, files=f"{await self._server()},{_numbers(await self._files(entry))}")
        if await self.forget():
            await self._connection.exec_driver_sql(
                f"CREATE INDEX main.{self._witness} ON {OFFSETS.name} (name) WHERE 0"
            )
        return entry

    async def forget(self) -> bool:
        """Drop the witness of a view in a SQLite file. Return False for other views."""
        if await file_of(self._connection) is None:
            return False
        await self._connection.exec_driver_sql(f"DROP INDEX IF EXISTS main.{self._witness}")
        return True

    async def _replaced(self, entry: Entry) -> list[str]:
        if not is_postgres(self._connection):
            return await self._newer_than_witness(entry) or []
        server, *pairs = entry.files.split(",")
        before = dict(pair.partition(":")[::2] for pair in pairs)
        files = {table: number for table, number in (await self._files(entry)).items() if _key(table) in before}
        replaced = sorted(table for table, number in files.items() if before[_key(table)] != number)
        # Another server counts anew, so some of its numbers can be the same.
        return replaced if len(replaced) < len(files) and server == await self._server() else []

    async def _files(self, entry: Entry) -> dict[str, str]:
        offsets = ".".join(filter(None, (translated(self._connection, None), OFFSETS.name)))
        places = [offsets, *(self._places.get(table, table) for table in entry.owned or ())]
        names = [".".join(map(quoted, place.split(".", 1))) for place in places]
        return {table: number for table, number in await self._connection.execute(_FILES, {"names": json.dumps(names)})}  # noqa: C416 - a result has `keys`

    async def _server(self) -> str:
        return str(lasting(await place_on_server(self._connection))[0])

    async def _newer_than_witness(self, entry: Entry) -> list[str] | None:
        """Return such tables of the view; None if there is no witness."""
        rows = (await self._connection.execute(_FROM_WITNESS, {"witness": self._witness})).all()
        stored = {name.lower() for name, is_virtual in rows if not is_virtual}
        owned = {table.removeprefix("main.") for table in entry.owned or ()}
        virtual = {name.lower() for name, is_virtual in rows if is_virtual}
        newer = (owned & stored) | {each for each in owned & virtual if any(s.startswith(f"{each}_") for s in stored)}
        return sorted(newer) if rows else None


def replaces_any(statements: Collection[str], tables: Collection[str]) -> bool:
    """Return whether statements seem to give one of these tables a new file, or to drop it."""
    named = {word for statement in statements for word in _words_after_replacing(statement)}
    return bool(named) and any(table.rpartition(".")[2].lower() in named for table in tables)


def is_unwritable(error: DBAPIError) -> bool:
    """Return whether an error says that this process may only read the database."""
    return is_read_only(error) or sqlstate_of(error) == _NO_PRIVILEGE or "readonly database" in str(error.orig)


@lru_cache(256)
def _words_after_replacing(statement: str) -> frozenset[str]:
    rest = " ".join(_REPLACES(statement)).lower()
    return frozenset([*re.findall(r"[\w$]+", rest), *re.findall(r'"([^"]*)"', rest)])


def _numbers(files: Mapping[str, str]) -> str:
    return ",".join(sorted(f"{_key(table)}:{number}" for table, number in files.items()))


def _key(table: str) -> str:
    return f"{crc32(table.encode()):08x}"
