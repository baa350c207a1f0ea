"""`Sources`: notices that a handler reads the tables of a view with personal data.

Each view is erased at its own time, so a copy from another view can outlast an erasure. A handler reads a view if it
queries that `SqlView`, or if its SQL names one of the tables after `FROM`, `JOIN` or `USING`.
"""

import re
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from functools import lru_cache

from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.views.tables.offsets import other_entries
from calliope.personal.lookups import IN_VIEWS
from calliope.runtime.system import monotonic

TRUSTED_SECONDS = 15.0
"""How long the views of a database count as known."""

_TEXTS = re.compile("'[^']*'")
_LISTS = re.compile(r'(?i)\b(?:FROM|JOIN|USING)\s+((?:[\w."]+(?:\s+AS)?(?:\s+\w+)?\s*,\s*)*[\w."]+)').findall


class Sources:
    """The views in one database. Only a view that reports its erasures has an id, and it gets that before its tables.

    Args:
        connecting: provides a connection for queries, apart from that of a batch.
    """

    def __init__(self, connecting: Callable[[], AbstractAsyncContextManager[AsyncConnection]]) -> None:
        self._connecting = connecting
        self._personal: dict[str, set[str]] = {}
        self._known_until = 0.0

    @asynccontextmanager
    async def noting_failed_batch(self, own: Collection[str]) -> AsyncIterator[set[str]]:
        """Provide a set for the statements of a batch. If it fails, note the other views that they read."""
        statements = set[str]()
        try:
            yield statements
        except Exception:
            with suppress(Exception):  # the caller needs the batch's own error
                await self.note_statements(statements, own)  # that error may quote what the batch has read
            raise

    async def note_statements(
        self, statements: Collection[str], own: Collection[str], connection: AsyncConnection | None = None
    ) -> None:
        """Note the tables of other views that statements read."""
        await self.note(set[str]().union(*map(_read_by, statements)) - _bare(own), connection)

    async def note(self, tables: Collection[str], connection: AsyncConnection | None = None) -> None:
        """Tell the projection of a running handler which views with personal data have these tables."""
        if not tables or not IN_VIEWS.are_watched:
            return
        if monotonic() > self._known_until:
            try:
                async with self._connecting() if connection is None else nullcontext(connection) as reading:
                    entries = await other_entries(reading, "")
            finally:  # only now, or a concurrent handler would trust a list that is still empty
                self._known_until = monotonic() + TRUSTED_SECONDS
            self._personal = {name: _bare(each.owned or ()) for name, each in entries.items() if each.view_id}
        for name, owned in self._personal.items():
            if owned & _bare(tables):
                IN_VIEWS.note(name)


@lru_cache(256)
def _read_by(sql: str) -> set[str]:
    return _bare([each.split()[0] for found in _LISTS(_TEXTS.sub("''", sql)) for each in found.split(",")])


def _bare(tables: Collection[str]) -> set[str]:
    return {table.rpartition(".")[2].strip('"').lower() for table in tables}
