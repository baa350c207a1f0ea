"""`TableCheck`: notices that tables of a view were replaced, as by `pg_restore --table`.

The offset may then claim events that these tables lack. No row is read, so this cannot see `DELETE` or `INSERT`.

The entry keeps a number for each table: `<CRC-32 of its name>:<number>,…`. A table that it does not list is accepted.

PostgreSQL gives a table a new file when it is created or truncated, and writes the row of its type again when it is
renamed. So the number is `<file>.<transaction of that row>.<oid of its schema>`. A whole restore warns too: an old
entry that was restored alone looks the same. On SQLite the number is 1, and `Witnesses` tell if it is the same table.

Handlers may replace tables too, and a table that one of them has dropped has the number 0. That would hide an earlier
restore, so a second connection then looks at the tables before the batch commits. It sees all changes except those of
the batch, and the batch's locks keep any further restore waiting. The switch of a rebuild replaces tables as well. It
locks and checks both views, and saves the new numbers in its own transaction.
"""

import json
import logging
import re
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from functools import lru_cache
from operator import ne
from zlib import crc32

from sqlalchemy import text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.batch.witnesses import Witnesses, in_other_files
from calliope.domain.projections.sql.claims import filled_tables
from calliope.domain.projections.sql.definitions import Definition, table_places
from calliope.domain.projections.sql.engine import file_of, quoted, translated
from calliope.domain.projections.sql.offsets import OFFSETS, Entry, entry_of, keep_entry
from calliope.domain.projections.sql.postgres import is_denied, is_postgres
from calliope.domain.projections.sql.postgres_shape import spellings
from calliope.stores.postgres.client.outages import is_read_only

MISSING_KEPT = 32
"""The numbers of this many dropped tables are kept, because a restore may bring them back."""

_DROPPED = "0"

_NAME_BYTES = 63
"""PostgreSQL cuts longer names."""

_Look = Callable[[AsyncConnection], Awaitable[dict[str, str]]]

_MAY_REPLACE = re.compile(r"(?i)\b(?:TRUNCATE|(?:ALTER|CREATE|DROP|UNLOGGED)\s+TABLE)\b|^\s*CLUSTER\b").search
_RENAMES = re.compile(r"(?i)\b(?:RENAME\s+TO|SET\s+SCHEMA)\b").search

_NUMBERS = """
    SELECT relname::text, nspname::text || '.' || relname::text AS name, relpersistence = 't' AS is_temporary,
        concat_ws('.', relfilenode, pg_type.xmin, relnamespace) AS number
    FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace JOIN pg_type ON pg_type.oid = reltype
    WHERE relkind IN ('r', 'p')
    """
_NAMES = "json_array_elements_text(CAST(CAST(:names AS text) AS json))"
_OF_TABLES = text(f"""
    WITH RECURSIVE tables (oid) AS (
        SELECT to_regclass(name)::oid FROM {_NAMES} AS name
        UNION SELECT inhrelid FROM pg_inherits JOIN tables ON tables.oid = inhparent
    )
    {_NUMBERS} AND pg_class.oid = ANY (ARRAY(TABLE tables))
    """)
_OF_SCHEMAS = text(f"{_NUMBERS} AND relnamespace::text IN (SELECT {_NAMES})")
_SEARCHED = text("SELECT unnest(current_schemas(false))::text")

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
_NO_SECOND = (
    "projection %r can miss that one of its tables is restored alone, or was just now. Its handlers replace tables, and"
    " the check then needs a second connection, which failed: %s. Give the view a path or a URL in place of an engine,"
    " or make the pool or the pooler larger, and restart the worker. Until then, rebuild the view after such a restore"
)
_IN_OTHER_FILES = (
    f"the tables %s of projection %r are not in the file that has {OFFSETS.name}, so it cannot notice that one file is"
    " restored alone. In WAL mode, a crash can also commit only one file. Rebuild the view after either, or give it an"
    " engine whose main file has these tables"
)

_logger = logging.getLogger(__name__)


class TableCheck:
    """The check of one open view.

    Args:
        definitions: those of the view.
        beside_batch: runs a function with the second connection.
        is_on: False for the SQLite file of a rebuild, which no restore of the view reaches.

    Attributes:
        has_second_connection: False once that has failed. A batch can then hide a restore, so check before each one.
    """

    def __init__(
        self,
        definitions: Sequence[Definition],
        beside_batch: Callable[[_Look], Awaitable[dict[str, str]]],
        *,
        is_on: bool,
    ) -> None:
        self._definitions, self._beside_batch, self._is_on = definitions, beside_batch, is_on
        self._has_checked_places, self.has_second_connection = False, True
        self._at_switch: dict[str, str] = {}

    async def is_due(self, connection: AsyncConnection, name: str, entry: Entry) -> bool:
        """Return whether `settle` has something to do. Call this before the other methods; it needs no lock."""
        try:
            if self._is_on and not self._has_checked_places and await file_of(connection):
                if apart := await in_other_files(connection, table_places(connection, self._definitions).values()):
                    _logger.warning(_IN_OTHER_FILES, apart, name)
                self._has_checked_places = True
            return _has_changed(entry, await self._numbers(connection, name, entry)) and bool(entry.owned)
        except DBAPIError as error:
            if not _is_forbidden(error):
                raise
        self._give_up(connection, name)
        return False

    async def settle(self, locked: AbstractAsyncContextManager[AsyncConnection], name: str) -> None:
        """Warn of tables that were replaced, and accept them. `locked` provides a transaction."""
        try:
            async with locked as connection:
                await self.settle_in(connection, name)
        except DBAPIError as error:  # a view that is up to date may be read-only here. Its writer then checks it
            if not (is_read_only(error) or is_denied(error) or "readonly database" in str(error.orig)):
                raise

    async def settle_in(self, connection: AsyncConnection, name: str) -> None:
        """Do what `settle` does, in the caller's transaction."""
        entry = await entry_of(connection, name, locked=True)
        if _has_changed(entry, now := await self._numbers(connection, name, entry)):
            await self._warn_of(connection, name, entry, now)
            await keep_entry(connection, name, await self._accept(connection, name, entry, now))

    async def before_switch(
        self, connection: AsyncConnection, name: str, old: Entry, new: Entry, schema: str | None
    ) -> None:
        """Warn of replaced or missing tables in the old view, and in the `schema` of its rebuild. They must be locked.

        The old tables count too, because their restore may copy its rows after the switch.
        """
        if not self._is_on:
            return
        numbers, places = await self._numbers(connection, name, old), self._places(connection, new)
        if schema is None:
            expected = [each.lower().removeprefix("main.") for each in places]
        else:
            places = [each.encode()[:_NAME_BYTES].decode(errors="ignore") for each in places]
            rebuilt = [f"{schema}.{each}" for each in (*places, OFFSETS.name)]
            numbers |= await _numbers_on_server(connection, rebuilt, new)
            searched = await connection.scalars(_SEARCHED)
            expected = rebuilt + [f"{each}.{table}" for each in searched for table in places]
            if numbers == self._at_switch:  # a switch that waits for readers tries again and again
                return
            self._at_switch = numbers
        both = replace(old, files=f"{old.files},{new.files}", position=max(old.position, new.position))
        await self._warn_of(connection, name, both, dict.fromkeys(expected, _DROPPED) | numbers)

    async def after_batch(self, connection: AsyncConnection, name: str, entry: Entry, sent: Collection[str]) -> Entry:
        """Accept the tables that a batch has replaced, and warn if others did so. Return the entry to save."""
        if not (entry.owned and any(map(_may_replace, sent)) and (now := await self._numbers(connection, name, entry))):
            return entry
        found = _by_key(now)
        if all(found.get(key, _DROPPED) == number for key, number in _saved(entry).items()):
            return await self._accept(connection, name, entry, now) if _has_changed(entry, now) else entry
        if (committed := await self._committed_numbers(name, entry)) is not None:
            await self._warn_of(connection, name, entry, {**dict.fromkeys(now, _DROPPED), **committed})
        # A table that was renamed cannot be checked until it is back, so its return must warn.
        gone = () if committed is None or any(map(_RENAMES, sent)) else committed.keys() - now.keys()
        dropped = dict.fromkeys(gone, _DROPPED)
        if dropped or _has_changed(entry, now):
            return await self._accept(connection, name, entry, now | dropped)
        return entry

    async def _warn_of(self, connection: AsyncConnection, name: str, entry: Entry, numbers: Mapping[str, str]) -> None:
        saved = _saved(entry)
        replaced = sorted(table for table, number in numbers.items() if saved.get(_key(table), number) != number)
        if replaced and (entry.position or await filled_tables(connection, self._places(connection, entry))):
            _logger.warning(_REPLACED, replaced, name)

    async def _accept(self, connection: AsyncConnection, name: str, entry: Entry, numbers: Mapping[str, str]) -> Entry:
        if not is_postgres(connection):
            try:
                await (await Witnesses.read(connection, name)).renew(self._places(connection, entry))
            except DBAPIError as error:
                if not _is_forbidden(error):
                    raise
                self._give_up(connection, name)
                return entry
        found = _by_key(numbers)
        missing = [(key, number) for key, number in _saved(entry).items() if key not in found][:MISSING_KEPT]
        return replace(entry, files=",".join(f"{key}:{each or 1}" for key, each in (*sorted(found.items()), *missing)))

    async def _numbers(self, connection: AsyncConnection, name: str, entry: Entry) -> dict[str, str]:
        """Return the number of each table that exists and can be checked. It is empty if SQLite's witness is gone."""
        if not self._is_on:
            return {}
        places = self._places(connection, entry)
        if is_postgres(connection):
            return await _numbers_on_server(connection, places, entry)
        kept = (await Witnesses.read(connection, name)).kept(places) if await file_of(connection) else {}
        return {table: "1" if is_kept else "" for table, is_kept in kept.items()}

    async def _committed_numbers(self, name: str, entry: Entry) -> dict[str, str] | None:
        """Return None without a second connection. Wait for that only once, because the batch keeps readers waiting."""
        if self.has_second_connection:
            try:
                return await self._beside_batch(lambda second: self._numbers(second, name, entry))
            except Exception as error:  # the batch must go on, and each driver has its own errors when it connects
                self.has_second_connection = False
                _logger.warning(_NO_SECOND, name, str(error).partition("\n")[0] or repr(error))
        return None

    def _places(self, connection: AsyncConnection, entry: Entry) -> list[str]:
        """Return its own tables too, because a worker with fewer definitions may have made the last claim."""
        places = table_places(connection, self._definitions)
        return [places.get(table, table) for table in places.keys() | (entry.owned or ())]

    def _give_up(self, connection: AsyncConnection, name: str) -> None:
        self._is_on = False
        _logger.warning(_UNCHECKED, name, _NEEDED[connection.dialect.name])


async def _numbers_on_server(connection: AsyncConnection, places: Collection[str], entry: Entry) -> dict[str, str]:
    """Look for each missing table in its schema too.

    A handler's search path can hide it behind another table of that name, which is not one of the view. Or it is a
    partition, which `pg_restore --table` does not attach again. One that was only detached keeps its file or its row.
    """
    offsets = ".".join(map(quoted, filter(None, (translated(connection, None), OFFSETS.name))))
    rows = (await connection.execute(_OF_TABLES, {"names": json.dumps([*spellings(places), offsets])})).all()
    numbers, saved = {row.name: row.number for row in rows if not row.is_temporary}, _saved(entry)
    missing = {key: saved[key].split(".") for key in saved.keys() - _by_key(numbers).keys() if saved[key] != _DROPPED}
    schemas = json.dumps(list({number[-1] for number in missing.values()}))
    for table in await connection.execute(_OF_SCHEMAS, {"names": schemas}) if missing else ():
        if before := missing.get(_key(table.name)):
            hiding = [row.name for row in rows if row.relname == table.relname and _key(row.name) not in saved]
            if hiding or all(map(ne, before[:2], table.number.split("."))):
                numbers = {name: each for name, each in numbers.items() if name not in hiding}
                numbers[table.name] = table.number
    return numbers


def _saved(entry: Entry) -> dict[str, str]:
    return dict(pair.partition(":")[::2] for pair in entry.files.split(",") if pair)


def _has_changed(entry: Entry, numbers: Mapping[str, str]) -> bool:
    return not _by_key(numbers).items() <= _saved(entry).items()


def _by_key(numbers: Mapping[str, str]) -> dict[str, str]:
    return {_key(table): number for table, number in numbers.items()}


def _is_forbidden(error: DBAPIError) -> bool:
    return is_denied(error) or getattr(error.orig, "sqlite_errorname", "") == "SQLITE_AUTH"


@lru_cache(256)
def _may_replace(statement: str) -> bool:
    return _MAY_REPLACE(statement) is not None


def _key(table: str) -> str:
    return f"{crc32(table.encode()):08x}"
