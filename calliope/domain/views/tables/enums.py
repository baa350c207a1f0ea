"""The enum types of a view's columns in PostgreSQL.

Other tables may use such a type too. So it stays where it is during a rebuild, whose tables find it on their search
path, and it only ever gains members. A view changes no type that it has not created.
"""

import logging
from collections.abc import Iterator, Sequence
from typing import Any

from sqlalchemy import ARRAY, Dialect, Table, TypeDecorator, text
from sqlalchemy.dialects.postgresql import ENUM
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.views.engines.engine import quoted, run_sql, translated
from calliope.domain.views.tables.definitions import Definition

MARK = "Created for a view of Calliope"
"""The comment on the types that views may change."""

_FOUND = text(
    "SELECT obj_description(oid, 'pg_type'), ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = pg_type.oid)"
    " FROM pg_type WHERE oid = to_regtype(:name)"
)

_logger = logging.getLogger(__name__)


def enums_in(definitions: Sequence[Definition], dialect: Dialect) -> list[ENUM]:
    """Return the types that the tables need; none in other databases than PostgreSQL."""
    columns = [column for each in definitions if isinstance(each, Table) for column in each.columns]
    return [found for column in columns for found in _enums_of(column.type, dialect)]


async def define_enums(connection: AsyncConnection, enums: Sequence[ENUM]) -> None:
    """Create missing types and members, within `run_defining`. New members can be used only after the commit."""
    for enum in enums:
        name = ".".join(quoted(part) for part in (translated(connection, enum.schema), enum.name) if part)
        found = (await connection.execute(_FOUND, {"name": name})).first()
        if found is None:
            await run_sql(connection, f"CREATE TYPE {name} AS ENUM ({', '.join(map(_literal, enum.enums))})")
            await run_sql(connection, f"COMMENT ON TYPE {name} IS {_literal(MARK)}")
        elif found[0] == MARK:
            place = ""
            for member in reversed(enum.enums):
                if member not in found[1]:
                    await run_sql(connection, f"ALTER TYPE {name} ADD VALUE {_literal(member)}{place}")
                place = f" BEFORE {_literal(member)}"
        elif missing := [member for member in enum.enums if member not in found[1]]:
            _logger.warning(
                "the type %s lacks %s, so a view cannot store them. No view has created that type: add them in a"
                " migration, or give the view's type another name, as in Enum(…, name=…)",
                name,
                missing,
            )


def _enums_of(kind: Any, dialect: Dialect) -> Iterator[ENUM]:
    kind = kind.dialect_impl(dialect)
    if isinstance(kind, TypeDecorator):
        yield from _enums_of(kind.impl, dialect)
    elif isinstance(kind, ARRAY):
        yield from _enums_of(kind.item_type, dialect)
    elif isinstance(kind, ENUM) and kind.native_enum and kind.create_type:
        yield kind


def _literal(value: str) -> str:
    return "E'" + value.replace("\\", "\\\\").replace("'", "''") + "'"
