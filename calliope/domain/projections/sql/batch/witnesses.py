"""`Witnesses`: triggers that never fire, and show which tables of a SQLite file were replaced.

Each table of a view has a witness. It goes with its table at `DROP` and `RENAME`, so a copy has none. A dump of the
table may bring it back, but then out of order: SQLite lists triggers in the order of their creation, also after
`VACUUM`. So the table of offsets has two witnesses, the first and the last, and all others must be between them.

A virtual table can have no trigger. Its witness is on the table that has its rows, or else on the table of offsets.
"""

from collections.abc import Collection, Iterable
from hashlib import blake2s
from typing import Any

from sqlalchemy import Row
from sqlalchemy.exc import DatabaseError
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.engine import quoted, run_sql, translated
from calliope.domain.projections.sql.offsets import OFFSETS

_PREFIX = "calliope_witness_"

IS_WITNESS = f"name GLOB '{_PREFIX}*'"
"""A condition for `sqlite_master`."""

_NEVER = "AFTER UPDATE OF calliope_witness ON {} BEGIN SELECT 1; END"  # SQLite documents that it ignores such a column

_ROWS_OF_VIRTUAL_TABLE = ("data", "segdir", "node")  # for FTS5, FTS3 and FTS4, and R*Tree
_REFUSALS = ("SQLITE_ERROR", "SQLITE_AUTH")  # other errors may have ended the transaction


class Witnesses:
    """Those of one projection.

    Args:
        connection: to SQLite.
        name: of the projection.
        places: the names of its tables in the database. Those that are missing, or in another file, have no witness.
    """

    def __init__(self, connection: AsyncConnection, name: str, places: Iterable[str]) -> None:
        self._connection, self._places = connection, {each.lower() for each in places}
        self._schema, self._prefix = (translated(connection, None) or "main").lower(), f"{_PREFIX}{_hash(name)}_"

    async def replaced(self) -> set[str]:
        """Return the tables that were replaced since `renew`, in lower case."""
        tables, witnesses = await self._listed()
        first, last = witnesses.get("first"), witnesses.get("last")
        if first is None or last is None or first.tbl_name.lower() != OFFSETS.name:
            return {OFFSETS.name}
        if any(each.rowid < first.rowid for each in witnesses.values()):
            return {OFFSETS.name}

        def is_kept(name: str) -> bool:
            if (found := witnesses.get(_hash(name))) is None or found.tbl_name.lower() not in _holders(tables, name):
                return False
            return bool(max(found.rowid, tables[name].rowid) < last.rowid)

        return {name for name in self._own(tables) if not is_kept(name)}

    async def renew(self) -> None:
        """Accept the tables as they are. The connection must be in a transaction, which an error should roll back."""
        tables, witnesses = await self._listed()
        for each in witnesses.values():
            await run_sql(self._connection, f"DROP TRIGGER {quoted(self._schema)}.{each.name}")
        await self._create("first", OFFSETS.name)
        for name in self._own(tables):
            holder, *others = _holders(tables, name)
            try:
                await self._create(_hash(name), tables[holder].name)
            except DatabaseError as error:  # in its defensive mode, SQLite protects the rows of a virtual table
                if not others or getattr(error.orig, "sqlite_errorname", "") not in _REFUSALS:
                    raise
                await self._create(_hash(name), OFFSETS.name)
        await self._create("last", OFFSETS.name)

    async def in_other_files(self) -> list[str]:
        """Return the tables that are not in the file of the offsets."""
        files = {row.name.lower() for row in await run_sql(self._connection, "PRAGMA database_list")}

        def schema_of(place: str) -> str:
            schema, dot, _ = place.partition(".")
            return schema if dot and schema in files else "main"

        return sorted(each for each in self._places if schema_of(each) != self._schema)

    async def _listed(self) -> tuple[dict[str, Row[Any]], dict[str, Row[Any]]]:
        """Return all tables of the file by their names, and these witnesses by the ends of their names."""
        query = f"SELECT rowid AS rowid, type, name, tbl_name, rootpage FROM {quoted(self._schema)}.sqlite_master"
        rows = (await run_sql(self._connection, f"{query} WHERE type = 'table' OR name GLOB '{self._prefix}*'")).all()
        tables = {each.name.lower(): each for each in rows if each.type == "table"}
        return tables, {each.name.removeprefix(self._prefix): each for each in rows if each.type == "trigger"}

    def _own(self, tables: Collection[str]) -> list[str]:
        return sorted({each.removeprefix(f"{self._schema}.") for each in self._places}.intersection(tables))

    async def _create(self, end: str, table: str) -> None:
        trigger = f"{quoted(self._schema)}.{self._prefix}{end}"
        await run_sql(self._connection, f"CREATE TRIGGER {trigger} {_NEVER.format(quoted(table))}")


def _holders(tables: dict[str, Row[Any]], name: str) -> list[str]:
    """Return the tables that may have the witness of a table, the best one first."""
    if tables[name].rootpage:
        return [name]
    return [*[f"{name}_{end}" for end in _ROWS_OF_VIRTUAL_TABLE if f"{name}_{end}" in tables], OFFSETS.name]


def _hash(name: str) -> str:
    return blake2s(name.encode(), digest_size=8).hexdigest()
