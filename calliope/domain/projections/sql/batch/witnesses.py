"""`Witnesses`: triggers that never fire, and show which tables of a SQLite file were replaced.

Each table of a view has a witness. `DROP` removes it, and `RENAME` changes the quotes in its text. A dump of the table
may bring it back, but then out of order: SQLite lists triggers in the order of their creation, also after `VACUUM`. So
the table of offsets has two witnesses, the first and the last, and all others must be between them.

A virtual table can have no trigger, and one on its shadow tables makes the file unreadable in SQLite's defensive mode.
So the witnesses of shadow tables are empty indexes, with a first and a last of their own.
"""

from collections.abc import Iterable, Sequence
from hashlib import blake2s
from typing import Any, Self

from sqlalchemy import Row
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.definitions import shadow_tables
from calliope.domain.projections.sql.engine import quoted, run_sql, translated
from calliope.domain.projections.sql.offsets import OFFSETS

_PREFIX = "calliope_witness_"

IS_WITNESS = f"name GLOB '{_PREFIX}*'"
"""A condition for `sqlite_master`."""


class Witnesses:
    """Those of one projection, as `read` has found them. Names of tables are in lower case."""

    def __init__(self, connection: AsyncConnection, prefix: str, rows: Sequence[Row[Any]]) -> None:
        self._connection, self._schema, self._prefix = connection, _schema(connection), prefix
        self._tables = {each.name.lower(): each for each in rows if each.type == "table"}
        self._found = {each.name.removeprefix(prefix): each for each in rows if each.type != "table"}
        virtual = {name: table.sql for name, table in self._tables.items() if not table.rootpage}
        ordinary = self._tables.keys() - virtual.keys()
        self._shadows = {name: shadow_tables(name, sql) & ordinary for name, sql in virtual.items()}

    @classmethod
    async def read(cls, connection: AsyncConnection, name: str) -> Self:
        """Read the witnesses of a projection, and the tables in the file of its offsets."""
        prefix, master = f"{_PREFIX}{_hash(name)}_", f"{quoted(_schema(connection))}.sqlite_master"
        query = f"SELECT rowid AS rowid, * FROM {master} WHERE type = 'table' OR name GLOB '{prefix}*'"
        return cls(connection, prefix, (await run_sql(connection, query)).all())

    def kept(self, places: Iterable[str]) -> dict[str, bool]:
        """Return for the offsets, and for each of these tables that exists, whether it is the one that `renew` saw."""
        has_offsets = self._has_offsets()  # if not, the order tells nothing about the others
        tables = {name: not has_offsets or self._is_kept(name) for name in self._existing(places)}
        return {**tables, OFFSETS.name: has_offsets}

    async def renew(self, places: Iterable[str]) -> None:
        """Accept these tables as they are, within the caller's transaction. Other tables that were kept stay so."""
        tables = self._existing(places)
        tables = tables.union(*[self._shadows.get(name, ()) for name in tables]) - self._shadows.keys()
        tables.update(filter(self._has_witness, self._tables))
        for each in self._found.values():
            await run_sql(self._connection, f"DROP {each.type} {quoted(self._schema)}.{quoted(each.name)}")
        for kind in sorted({"trigger", *map(self._kind, tables)}):
            await self._create(kind, f"first_{kind}", OFFSETS.name)
            for name in sorted(each for each in tables if self._kind(each) == kind):
                await self._create(kind, _hash(name), self._tables[name].name)
            await self._create(kind, f"last_{kind}", OFFSETS.name)

    def _existing(self, places: Iterable[str]) -> set[str]:
        names = {each.lower() for each in places}
        return self._tables.keys() & names.union(name.removeprefix(f"{self._schema}.") for name in names)

    def _kind(self, table: str) -> str:
        return "index" if table in self._shadows.get(table.rpartition("_")[0], ()) else "trigger"

    def _has_offsets(self) -> bool:
        for kind in {"trigger", *(each.type for each in self._found.values())}:
            first, last = self._rank(kind, f"first_{kind}"), self._rank(kind, f"last_{kind}")
            if not last or first != min(each.rowid for each in self._found.values() if each.type == kind):
                return False
        return True

    def _is_kept(self, table: str) -> bool:
        if table not in self._shadows:
            return self._has_witness(table)
        is_older = self._tables[table].rowid < self._rank("trigger", "last_trigger")  # VACUUM lists it among triggers
        return is_older and all(map(self._has_witness, self._shadows[table]))

    def _has_witness(self, table: str) -> bool:
        kind = self._kind(table)
        return 0 < self._rank(kind, _hash(table), table) < self._rank(kind, f"last_{kind}")

    def _rank(self, kind: str, end: str, table: str = OFFSETS.name) -> int:
        """Return where a witness is listed; 0 if it is missing, or its table was renamed."""
        found = self._found.get(end)
        return int(found.rowid) if found and found.type == kind and _on(table).lower() in found.sql.lower() else 0

    async def _create(self, kind: str, end: str, table: str) -> None:
        if kind == "trigger":  # SQLite documents that it ignores an unknown column here
            rest = f"AFTER UPDATE OF calliope_witness {_on(table)} BEGIN SELECT 1; END"
        else:  # SQLAlchemy warns when it reflects an index without a column
            columns = await run_sql(self._connection, f"PRAGMA {quoted(self._schema)}.table_info({quoted(table)})")
            rest = f"{_on(table)} ({quoted(columns.all()[0].name)}) WHERE 0"
        await run_sql(self._connection, f"CREATE {kind} {quoted(self._schema)}.{self._prefix}{end} {rest}")


async def in_other_files(connection: AsyncConnection, places: Iterable[str]) -> list[str]:
    """Return those tables that are not in the file of the offsets, and so can have no witness."""
    files = {row.name.lower() for row in await run_sql(connection, "PRAGMA database_list")}

    def schema_of(place: str) -> str:
        schema, dot, _ = place.lower().partition(".")
        return schema if dot and schema in files else "main"

    return sorted(each for each in places if schema_of(each) != _schema(connection))


def _schema(connection: AsyncConnection) -> str:
    return (translated(connection, None) or "main").lower()


def _on(table: str) -> str:
    """Use backticks: `RENAME` writes double quotes, which then show even a table that got its name back."""
    return f"ON `{table.replace('`', '``')}`"


def _hash(name: str) -> str:
    return blake2s(name.encode(), digest_size=8).hexdigest()
