"""Finds the tables in which a replay leaves something behind; see `replay_trial.py`."""

from collections.abc import Awaitable, Callable, Collection
from decimal import Decimal

from sqlalchemy import column, func, inspect, literal_column, select, table
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.replay_trial import Contents
from calliope.domain.projections.sql.orm.effects import changes_by
from calliope.domain.projections.sql.orm.routines import Routines

Calls = Callable[[], Awaitable[set[str]]]
"""Calls some of the user's functions, and returns the SQL that they have sent."""

_MOST_ROWS = 5_000


async def uncleared_tables(
    connection: AsyncConnection,
    tables: Collection[str],
    routines: Routines,
    clear: Calls,
    handle: Calls,
    *,
    thorough: bool,
) -> list[str]:
    """Return the tables that are filled and never cleared. If `thorough`, also those that each replay changes further.

    The caller must roll the transaction back.
    """
    emptying = [each for sql in await clear() for each in changes_by(sql, routines)]
    filling = [each for sql in await handle() for each in changes_by(sql, routines)]
    named = [each for each in filling if each.tables is not None]
    emptying += [each for each in named if each.verb == "DELETE"]  # then there may have been nothing to clear
    filled = {name for name in tables if any(each.concerns(name) for each in named)}
    if thorough:  # handlers may also write to tables that a migration has created
        others = await connection.run_sync(lambda own: inspect(own).get_table_names())
        filled |= {name for each in named if each.routine is None for name in others if each.concerns(name)}
    untouched = sorted(name for name in filled if not any(each.concerns(name) for each in emptying))
    if untouched or not thorough:
        return untouched
    compared = sorted(name for name in tables if any(each.concerns(name) for each in filling))
    left = []
    for _ in range(2):
        await clear()
        left.append({name: await _contents(connection, name) for name in compared})
        await handle()
    return [name for name in compared if left[0][name].differs_from(left[1][name])]


async def _contents(connection: AsyncConnection, place: str) -> Contents:
    """Return the values of a table. For a large one, these are the number of its rows and the sums of its numbers."""
    schema, _, name = place.rpartition(".")
    query = select().select_from(table(name, schema=schema or None))
    rows = (await connection.execute(query.add_columns(literal_column("*")).limit(_MOST_ROWS))).mappings().all()
    if len(rows) < _MOST_ROWS:
        return Contents(rows)
    numbers = {key for row in rows for key, value in row.items() if type(value) in (int, float, Decimal)}
    sums = [func.sum(func.round(column(key) * literal_column("100.0"))) for key in numbers]
    return Contents([str(each) for each in (await connection.execute(query.add_columns(func.count(), *sums))).one()])
