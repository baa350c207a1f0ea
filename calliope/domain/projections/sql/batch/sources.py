"""`Sources`: notices that a handler reads the tables of a view with personal data.

Each view is erased at its own time, so a copy from another view can outlast an erasure. A statement counts by the names
after its `FROM`, `JOIN` and `USING`.
"""

import re
from collections.abc import Collection
from functools import lru_cache
from time import monotonic

from sqlalchemy import event
from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.sql.definitions import NAME
from calliope.domain.projections.sql.offsets import OFFSETS, other_entries
from calliope.personal.lookups import IN_VIEWS

KNOWN_SECONDS = 15.0
"""For how long the list of the views with personal data is used again."""

_TABLE = rf"(?:{NAME}\.)?({NAME})(?:\s+(?:AS\s+)?{NAME})?"
_LISTS = re.compile(rf"(?i)\b(?:FROM|JOIN|USING)\b[\s(]*(?=(?P<list>{_TABLE}(?:\s*,\s*{_TABLE})*))").finditer
_NAMES = re.compile(rf"(?i){_TABLE}").findall


class Sources:
    """The views in one database. Only a view that reports its erasures has an id."""

    def __init__(self) -> None:
        self._owners: dict[str, str] = {}
        self._known_until = 0.0

    async def note(self, connection: AsyncConnection, tables: Collection[str], *, own: Collection[str] = ()) -> None:
        """Tell the running handler's projection whose tables these are, if it watches that. `own` ones do not count."""
        if not IN_VIEWS.are_watched or not (read := _bare(tables) - _bare([*own, OFFSETS.name])):
            return
        if monotonic() > self._known_until:
            entries = (await other_entries(connection, "")).items()
            self._owners = {table: name for name, each in entries if each.view_id for table in _bare(each.owned or ())}
            self._known_until = monotonic() + KNOWN_SECONDS
        for table in sorted(read & self._owners.keys()):
            IN_VIEWS.note(self._owners[table])


def tables_read_on(connection: AsyncConnection) -> set[str]:
    """Return a set that gets the tables which a connection reads from now on, if a projection watches that."""
    tables = set[str]()
    if IN_VIEWS.are_watched:
        event.listen(
            connection.sync_connection,
            "before_cursor_execute",
            lambda _connection, _cursor, statement, *_: tables.update(_read_by(statement)),
        )
    return tables


@lru_cache(256)
def _read_by(statement: str) -> list[str]:
    return [name for found in _LISTS(statement) for name in _NAMES(found["list"])]


def _bare(tables: Collection[str]) -> set[str]:
    return {table.rpartition(".")[2].strip("\"`[]'").lower() for table in tables}
