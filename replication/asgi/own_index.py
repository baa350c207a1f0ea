"""`OwnIndex`: a temporary index for a worker whose classes differ from those of the node's worker.

The node's index still tells which keys exist, each with a stamp that changes with its value. This worker reads the
changed keys as `get` does.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from calliope.errors import JournalBusyError
from replication.records.backend import Backend, Rows, Session
from replication.records.errors import UnreadableRecordError
from replication.records.following import columns_of
from replication.records.form import to_json
from replication.records.record_keys import RecordKeys
from replication.records.shape import Shape, reason_of
from replication.records.sql.index import Index, Row
from replication.records.sql.queries import Query, Statement, quoted
from replication.records.sql.table import Table

ROUNDS_MAX = 32
"""How often a query reads changed records again to get those of one moment."""

BATCH_RECORDS = 256
"""How many records one session reads. The node's worker keeps their values until the session ends."""

Declared = tuple[Table, Shape[Any]]

_Stamps = dict[str, bytes]


class OwnIndex:
    """An index in a temporary folder. Only one task at a time may use it.

    Args:
        backend: reads the keys.
        ask: runs a statement on the node's index.
    """

    def __init__(self, backend: Backend, ask: Callable[[Statement], Awaitable[Rows]]) -> None:
        self._backend, self._ask = backend, ask
        self._folder = TemporaryDirectory(prefix="calliope-index-")
        self._index = Index(Path(self._folder.name, "index"), lambda: None)
        self._keys: dict[str, RecordKeys[Any]] = {}

    async def select(
        self, statement: Statement, declared: Sequence[Declared], is_needed: Callable[[], Awaitable[bool]]
    ) -> Rows | None:
        """Bring some collections up to date, and run a statement. Return None as soon as `is_needed` says no."""
        for table, shape in declared:
            if table.name not in self._keys:
                await self._index.declare(table)
                self._keys[table.name] = RecordKeys(self._backend, table.name, shape)
        names = [table.name for table, _ in declared]
        if not await self._catch_up(names, is_needed):
            return None
        marked = [name for name in names if name.lower() in statement.query.marked]
        return await self._index.select(
            statement, names, {name: {*await self._backend.unsynced(name)} for name in marked}
        )

    async def look_again(self, name: str, ids: Sequence[str]) -> None:
        """Let the next query read some records again."""
        if name in self._keys:
            await self._index.write(name, [Row(each, None) for each in ids])

    async def aclose(self) -> None:
        """Delete the index."""
        with self._folder:
            await self._index.close()

    async def _catch_up(self, names: Sequence[str], is_needed: Callable[[], Awaitable[bool]]) -> bool:
        """Copy the records of one moment, so that no query shows a part of a transaction."""
        busy: dict[str, set[str]] = {name: set() for name in names}
        for _ in range(ROUNDS_MAX):
            # Busy records would change again while all stamps are compared, so read them just before that moment.
            early = await self._stamps(names, busy)
            rows = {name: await self._rows(name, [*ids], early[name]) for name, ids in busy.items() if ids}
            stamps = await self._stamps(names)
            for name, each in rows.items():
                await self._index.write(name, each)
            stale = {name: await self._stale(name, stamps[name]) for name in names}
            for name, ids in stale.items():
                for batch in _batches(ids):
                    if not await is_needed():
                        return False
                    await self._index.write(name, await self._rows(name, batch, stamps[name]))
            later = await self._stamps(names, stale)
            moved = [
                (name, id_) for name in names for id_ in stale[name] if stamps[name].get(id_) != later[name].get(id_)
            ]
            if not moved:
                return True
            for name, record_id in moved:
                busy[name].add(record_id)
        raise JournalBusyError(
            f"the worker that runs the node declares {' or '.join(names)} differently, and the records change too fast"
            " for this worker to copy them; try again, or finish the deployment"
        )

    async def _stale(self, name: str, stamps: _Stamps) -> list[str]:
        own = dict(await self._index.stamps(name, "", None))
        return [] if own == stamps else [*{each for each, _ in own.items() ^ stamps.items()}]

    async def _stamps(
        self, names: Sequence[str], only: Mapping[str, Collection[str]] | None = None
    ) -> dict[str, _Stamps]:
        """Return the stamps of one moment: those of all records, or of some ids in each collection."""
        listed = ", ".join(f"'{name}'" for name in names)
        sql = f"SELECT name, id, stamp FROM _key WHERE name IN ({listed}) AND (stamp != x'' OR reason > '')"
        found: dict[str, _Stamps] = {name: {} for name in names}
        if only is not None:
            if not (ids := [each for some in only.values() for each in some]):
                return found
            sql += f" AND id IN (SELECT value FROM json_each(CAST(x'{to_json(ids).hex()}' AS TEXT)))"
        for name, record_id, stamp in await self._ask(about(names, sql)):
            found[name][record_id] = stamp
        for name, stamps in found.items():  # a record that the other class refuses has no stamp, so use its content
            for batch in _batches([each for each, stamp in stamps.items() if not stamp]):
                rows = await self._rows(name, batch, stamps)
                stamps.update({row.id: sha256(repr(row).encode()).digest() for row in rows})
        return found

    async def _rows(self, name: str, ids: Sequence[str], stamps: Mapping[str, bytes]) -> list[Row]:
        async with aclosing(self._backend.session()) as session:
            return [await _row(self._keys[name], session, each, stamps.get(each)) for each in ids]


def about(names: Sequence[str], sql: str) -> Statement:
    """Return a statement that makes an index bring some collections up to date first, by naming them."""
    aliases = ", ".join(f"0 AS {quoted(name)}" for name in names)
    return Statement(Query(f"SELECT {aliases} WHERE 0", {}), before=f"{sql};")


async def _row(keys: RecordKeys[Any], session: Session, record_id: str, stamp: bytes | None) -> Row:
    try:
        value = None if stamp is None else await keys.found(record_id, session)
    except UnreadableRecordError as error:
        return Row(record_id, stamp, error.reason)
    try:
        return Row(record_id, stamp, "", () if value is None else columns_of(keys.shape, record_id, value))
    except Exception as error:  # validators can raise anything
        return Row(record_id, stamp, reason_of(error))


def _batches(ids: Sequence[str]) -> list[Sequence[str]]:
    return [ids[start : start + BATCH_RECORDS] for start in range(0, len(ids), BATCH_RECORDS)]
