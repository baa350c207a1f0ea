"""`Table`: the statements with which a relay reads and changes an outbox. `rows.py` describes the columns."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any
from uuid import uuid4

from calliope.domain.errors import OutboxError
from calliope.domain.outbox.database import Database
from calliope.domain.outbox.rows import FORMAT_VERSION, Row, State, first_state
from calliope.limits import POSITION_MAX
from calliope.stores.postgres.client.outages import sqlstate_of

BATCH_ROWS_MAX = 256

BATCH_BYTES_MAX = 16 * 1024 * 1024
"""How many bytes of events a relay reads at once, unless one row has more."""

PARKED_MAX = 1_000
"""How many parked rows are listed at once."""

IN_DOUBT = "a relay may have stored this row before"
"""How the reason begins if a row is in doubt (`losses.py`). It is stored, so it must not change."""

_SERVER = "extract(epoch FROM pg_postmaster_start_time())::text"
"""Shows a failover that a pooler hides. Only writes ask for it, because a pooler may send queries to a standby."""


@dataclass(frozen=True)
class ParkedRow:
    """A row of an outbox that the relay cannot move. Later rows wait for it; see `strict_order` of `Outbox`.

    Attributes:
        stream_id: its stream.
        event_id: the id that `add` returned.
        error: the reason.
    """

    stream_id: str
    event_id: str
    error: str


class Table:
    """An outbox, as a relay sees it.

    Args:
        database: the connection.
        name: the name of the table.
        is_strict: whether all later rows wait for a parked one, and not only those of its stream.

    Attributes:
        name: as given.
    """

    def __init__(self, database: Database, name: str, *, is_strict: bool = False) -> None:
        self.name = name
        self._execute = database.execute
        self._returning = f" RETURNING {_SERVER}" if database.is_postgres else ""
        self._server = ""  # on which the last batch began
        parked = f"FROM {name} WHERE error IS NOT NULL"
        self._ready = f"FROM {name} WHERE stream_id NOT IN (SELECT stream_id {parked})"
        if is_strict:  # with `min(id)`, the database would search the whole table and not the index of parked rows
            self._ready = f"FROM {name} WHERE id < (SELECT coalesce(min(id + 0), {POSITION_MAX}) {parked})"

    async def state(self) -> State:
        """Return the state.

        Raises:
            OutboxError: the outbox does not exist, has a newer format, or has lost its state.
        """
        if (state := await self.state_if_any()) is None:
            raise OutboxError(f"the row of {self.name}_state was deleted while the relay ran; start the relay again")
        return state

    async def state_if_any(self) -> State | None:
        """Do what `state` does, but return None if the table is empty, as SQLAlchemy and Alembic create it."""
        try:
            found = await self._execute(f"SELECT * FROM {self.name}_state")
        except Exception as error:
            if sqlstate_of(error) != "42P01" and not str(error).startswith("no such table"):
                raise
            raise OutboxError(
                f"the database has no outbox {self.name}: call `create_table` and commit, or run your migrations"
            ) from None
        if not found:
            return None
        if (version := found[0][1]) > FORMAT_VERSION:
            raise OutboxError(f"outbox {self.name} has format {version}; this release knows up to {FORMAT_VERSION}")
        return State(*found[0][1:])

    async def create_state(self, *, are_rows_new: bool) -> None:
        """Give the outbox a state, unless it has one. If its rows need not be new, the journal may have each."""
        if not are_rows_new:
            await self._execute(f"UPDATE {self.name} SET tried_after = 0")
        await self._execute(first_state(self.name, f"'{uuid4().hex}'"))

    async def is_idle(self) -> bool:
        """Return whether no row can move."""
        return not await self._execute(f"SELECT id {self._ready} ORDER BY id LIMIT 1")

    async def last_id(self) -> int:
        """Return the highest id of a committed row, or 0."""
        return int((await self._execute(f"SELECT coalesce(max(id), 0) FROM {self.name}"))[0][0])

    async def batch(self, through: int) -> list[Row]:
        """Return the first rows that can move, up to an id. One statement reads them, so no earlier row is missed."""
        first = f"{self._ready} AND id <= ? ORDER BY id LIMIT ?"
        sizes = await self._execute(f"SELECT length(events) {first}", through, BATCH_ROWS_MAX)
        if not sizes:
            return []
        count = max(1, sum(total <= BATCH_BYTES_MAX for total in accumulate(size for (size,) in sizes)))
        found = await self._execute(f"SELECT id, stream_id, event_id, events, tried_after {first}", through, count)
        return [Row(*row) for row in found]

    async def begin(self, rows: Sequence[Row], head: int) -> int | None:
        """Record that the journal may get rows after a position.

        Returns:
            The number of this batch; None if a failover may have lost some of the rows since they were read.
        """
        marking = f"UPDATE {self.name} SET tried_after = coalesce(tried_after, ?)"
        marked = await self._change(marking, rows, head, ending=self._returning)
        # The count rises after the rows are marked. So a backup that lacks the marks has a lower count.
        counting = f"UPDATE {self.name}_state SET batches = batches + 1, position = ?"
        counted = await self._execute(counting + (self._returning and f"{self._returning}, batches"), head)
        if not counted:  # SQLite has RETURNING only since 3.35
            return (await self.state()).batches
        [(self._server, number)] = counted
        return int(number) if marked == [(self._server,)] * len(rows) else None

    async def delete(self, rows: Sequence[Row]) -> None:
        """Delete rows that the journal has. After a failover they stay, because the journal may have lost them."""
        same_server = f" AND {_SERVER} = '{self._server}'" if self._server else ""
        await self._change(f"DELETE FROM {self.name}", rows, ending=same_server)

    async def park(self, row: Row, error: str, untried: Sequence[Row]) -> None:
        """Park a row, and record that the journal has not got some rows after all."""
        await self._change(f"UPDATE {self.name} SET error = ?", [row], error)
        await self._change(f"UPDATE {self.name} SET tried_after = NULL", untried)

    async def parked(self) -> list[ParkedRow]:
        """Return the first parked rows."""
        query = f"SELECT stream_id, event_id, error FROM {self.name} WHERE error IS NOT NULL ORDER BY id LIMIT ?"
        return [ParkedRow(*row) for row in await self._execute(query, PARKED_MAX)]

    async def retry(self, row: ParkedRow) -> None:
        """Let a parked row move again. If it was in doubt, treat the rows of its stream as new ones.

        Otherwise the caller has not said that the journal never had them, and after a restore it may have.
        """
        changes = "error = NULL, tried_after = NULL" if row.error.startswith(IN_DOUBT) else "error = NULL"
        parked = f"SELECT stream_id FROM {self.name} WHERE stream_id = ? AND event_id = ? AND error IS NOT NULL"
        statement = f"UPDATE {self.name} SET {changes} WHERE stream_id IN ({parked})"
        await self._execute(statement, row.stream_id, row.event_id)

    async def discard(self, row: ParkedRow) -> None:
        """Delete a parked row."""
        statement = f"DELETE FROM {self.name} WHERE stream_id = ? AND event_id = ? AND error IS NOT NULL"
        await self._execute(statement, row.stream_id, row.event_id)

    async def is_parked(self, row: ParkedRow) -> bool | None:
        """Return whether a row is still parked; None if it is gone."""
        query = f"SELECT error FROM {self.name} WHERE stream_id = ? AND event_id = ?"
        found = await self._execute(query, row.stream_id, row.event_id)
        return any(error is not None for (error,) in found) if found else None

    async def assign(self, journal: str, former: str) -> None:
        """Record which journal the outbox feeds, unless it has another one than `former`."""
        await self._execute(f"UPDATE {self.name} SET tried_after = 0 WHERE tried_after > 0")  # of another journal
        statement = f"UPDATE {self.name}_state SET journal_id = ?, position = 0 WHERE coalesce(journal_id, ?) = ?"
        await self._execute(statement, journal, former, former)

    async def note_restored_journal(self, restore: str, position: int) -> None:
        """Record that the journal gives the positions after this one to other events."""
        await self._execute(f"UPDATE {self.name} SET tried_after = ? WHERE tried_after > ?", position, position)
        await self._execute(f"UPDATE {self.name}_state SET restore = ?, position = ?", restore, position)

    async def note_restored_table(self, batches: int, position: int) -> None:
        """Record that the journal may have every row, after a position."""
        await self._execute(f"UPDATE {self.name} SET tried_after = ? WHERE tried_after IS NULL", position)
        await self._execute(f"UPDATE {self.name}_state SET batches = ? WHERE batches < ?", batches, batches)

    async def _change(self, statement: str, rows: Sequence[Row], *values: object, ending: str = "") -> list[Any]:
        """Change certain rows. An id alone is not enough: a restored database gives it to another row."""
        if not rows:
            return []
        ids, places = ", ".join(str(row.id) for row in rows), ", ".join("?" * len(rows))
        where = f"WHERE id IN ({ids}) AND event_id IN ({places})"
        return await self._execute(f"{statement} {where}{ending}", *values, *[row.event_id for row in rows])
