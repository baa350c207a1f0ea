"""`Relay`: moves the rows of an outbox to a journal.

It reads the first rows, marks them as tried, appends them with their event ids, and deletes them. After a kill the
next relay repeats the rows, and the journal recognises their ids (`storing.py`).

Invariant: a row is deleted only after the journal has it, or by `discard`.
Invariant: the journal gets a row only after all rows with lower ids that had committed when it was read. This also
    holds if two relays work at once, so the turn is not needed for the order. With `strict_order=False`, the rows of
    a stream with a parked row do not count for other streams.

If a transaction commits before another one adds a row, its ids are lower, and each read that sees that row sees its
rows too. So the journal has their events in this order.
"""

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from functools import partial

import anyio
from anyio.abc import TaskGroup

from calliope.domain.errors import OutboxError
from calliope.domain.outbox.connections import check_untranslated
from calliope.domain.outbox.database import Database, connector
from calliope.domain.outbox.restores import checked_state, count_batch, heed_restored_table
from calliope.domain.outbox.rows import Row
from calliope.domain.outbox.storing import Storing
from calliope.domain.outbox.table import ParkedRow, Table
from calliope.domain.outbox.uncommitted import problem_of_test_case
from calliope.domain.reacting.leader_election import Turn, TurnLostError, queued
from calliope.domain.reacting.outages import Outages
from calliope.domain.reacting.parked import ERROR_CHARACTERS_MAX, storable
from calliope.domain.reacting.stop import Stop, run_work, stoppable
from calliope.events.codec import UntypedEvent
from calliope.flow.arguments import check_seconds
from calliope.flow.clock import Clock, check_clock
from calliope.journal import Journal
from calliope.limits import POSITION_MAX
from calliope.runtime.setbacks import SetbackError
from calliope.stores.postgres.client.lent import is_instance
from calliope.streams.repetitions import ClassOf

POLL_SECONDS = 0.25
"""The longest pause between two looks at an empty outbox, by default."""

FIRST_PAUSE_SECONDS = 0.01
"""The pause after a batch if no row is left. It doubles while the table stays empty."""

_logger = logging.getLogger(__name__)


class Relay:
    """Moves the rows of an outbox to a journal: each once, and in order. Get one with `Outbox.relay`.

    Any number of processes may run it. One of them works at a time, and another one takes over when it ends. It waits
    while a database is unavailable. A row that the journal refuses is *parked*: it stays in the table, the log gets an
    error, and all later rows wait; with `strict_order=False`, only those of its stream. `Outbox.relay` describes the
    arguments.
    """

    def __init__(
        self,
        journal: Journal,
        database: object,
        table: str,
        poll_seconds: float,
        stop_seconds: float,
        clock: Clock,
        class_of: ClassOf,
        *,
        strict_order: bool = True,
    ) -> None:
        check_seconds("poll_seconds", poll_seconds)
        check_seconds("stop_seconds", stop_seconds)
        check_clock(clock)
        if is_instance(database, "sqlalchemy", "Engine", "AsyncEngine"):
            check_untranslated(database, table)
        self._journal = journal
        self._connect = connector(database)
        self._name = table
        self._is_strict = strict_order
        self._poll_seconds = max(poll_seconds, FIRST_PAUSE_SECONDS)
        self._stop_seconds = stop_seconds
        self._clock = clock
        self._class_of = class_of

    def running(self) -> AbstractAsyncContextManager[None]:
        """Run during an `async with` block. An error ends the block and is raised in its place.

        Leaving the block waits for the current batch, at most `stop_seconds`.
        """
        return stoppable(self._run, self._stop_seconds, when_begun=False)

    async def run(self) -> None:
        """Run until cancelled. The next run completes the current batch."""
        await run_work(self._run)

    async def catch_up(self) -> None:
        """Return when the journal has all rows that were committed before this call.

        Raises:
            OutboxError: a row is parked; the rows that need not wait for it were moved. Or the outbox does not exist,
                or feeds another journal. Or Django's `TestCase` has added rows, which it never commits.
            Exception: a database is unavailable. Calling again is safe.
        """
        if problem := problem_of_test_case(self._name):
            raise OutboxError(problem)
        async with self._table() as table:
            outbox_id = (await checked_state(table, self._journal)).outbox_id
            through = await table.last_id()

            async def is_done() -> bool:
                return not await table.batch(through)

            while not await is_done():
                async with self._queued(outbox_id) as turn:
                    if await turn.come(is_done):
                        while await self._move(table, outbox_id, turn, through):
                            pass
            if parked := await table.parked():
                raise OutboxError(self._about(parked[0]))

    async def parked(self) -> list[ParkedRow]:
        """Return the parked rows, oldest first; at most 1,000."""
        async with self._table() as table:
            await table.state_if_any()
            return await table.parked()

    async def retry(self, row: ParkedRow) -> None:
        """Let the relay try a parked row again, and the rows that wait for it. Do nothing if it is no longer parked."""
        async with self._table() as table:
            await table.retry(row)

    async def discard(self, row: ParkedRow) -> None:
        """Delete a parked row for ever, so that the later rows continue. Do nothing if it is deleted already.

        Raises:
            OutboxError: the row was retried, so the journal has its event or will get it; nothing was deleted.
        """
        async with self._table() as table:
            if is_parked := await table.is_parked(row):
                await table.discard(row)
        if is_parked is False or (is_parked is None and await self._has_stored(row)):
            raise OutboxError(
                f"the row of event {row.event_id!r} in stream {row.stream_id!r} was retried, and is no longer parked;"
                " nothing was deleted. Discard it if the relay parks it again"
            )

    async def _has_stored(self, row: ParkedRow) -> bool:
        # Not the stream's own handle: that refuses a replicated stream, for which a row may have been parked.
        records = self._journal.records(prefix=row.stream_id, event_type=UntypedEvent, skip_removed=True)
        wanted = row.stream_id, row.event_id, False
        found = records.filter(lambda each: (each.stream_id, each.id, each.is_replicated) == wanted)
        return await found.run_first(None) is not None

    async def _run(self, stop: Stop, begun: anyio.Event, tasks: TaskGroup) -> None:
        outages = Outages(f"the relay of outbox {self._name}", self._clock.sleep)
        outbox_id, has_warned = None, False
        async with self._table() as table:
            while not stop.requested:
                # Only a warning: an application may start its relay in each test, also in those that do not need it.
                if not has_warned and (problem := problem_of_test_case(self._name)):
                    has_warned = True
                    _logger.warning("%s", problem)
                try:
                    outbox_id = outbox_id or await self._begin(table)
                    if not await table.is_idle():
                        await self._work(table, outbox_id, stop, outages)
                except Exception as error:
                    outbox_id = None  # the database that comes back may be another one
                    await stop.unless_requested(partial(outages.wait, error))
                else:
                    outages.over()
                    await stop.unless_requested(partial(self._clock.sleep, self._poll_seconds))

    async def _begin(self, table: Table) -> str:
        state = await checked_state(table, self._journal)
        for row in await table.parked():
            _logger.error("%s", self._about(row))
        # At once, so that rows which the application adds after a restore are not taken for old ones.
        await heed_restored_table(table, self._journal, state.outbox_id)
        return state.outbox_id

    async def _work(self, table: Table, outbox_id: str, stop: Stop, outages: Outages) -> None:
        """Take the turn, and keep it only while rows come: an idle relay writes nothing."""
        async with self._queued(outbox_id) as turn:
            if not await stop.unless_requested(partial(turn.come, table.is_idle)):
                return
            pause_seconds = FIRST_PAUSE_SECONDS
            while not stop.requested and pause_seconds <= self._poll_seconds:
                moved = await self._move(table, outbox_id, turn, POSITION_MAX)
                if moved is None:
                    return
                if moved:
                    outages.over()
                    pause_seconds = FIRST_PAUSE_SECONDS
                else:
                    await stop.unless_requested(partial(self._clock.sleep, pause_seconds))
                    pause_seconds *= 2

    async def _move(self, table: Table, outbox_id: str, turn: Turn, through: int) -> int | None:
        """Try to move one batch; return the number of its rows, or None if another relay has taken over."""
        return await self._journal.store.tail.setbacks.retry(
            partial(self._try_to_move, table, outbox_id, turn, through)
        )

    async def _try_to_move(self, table: Table, outbox_id: str, turn: Turn, through: int) -> int | None:
        if await table.is_idle():
            return 0
        await heed_restored_table(table, self._journal, outbox_id)
        storing = await Storing.before_reading(self._journal, table, turn, self._class_of)
        rows = await table.batch(through)
        if not rows:
            return 0
        if (number := await table.begin(rows, storing.head)) is None:
            return len(rows)
        await count_batch(self._journal, outbox_id, number)
        stored, failure = list[Row](), None
        try:
            await self._store(table, rows, storing, stored)
            await self._journal.head()  # shows a failover that a pooler hides
        except Exception as error:
            failure = error
        self._journal.store.tail.setbacks.check()  # the rows may be the only copy of lost events
        await table.delete(stored)
        if stored and await storing.may_have_repeated():
            for row in stored:
                _logger.error(
                    "the relay of outbox %s stood still while events were removed, and may have stored event %r in"
                    " stream %r again; if that event was removed, delete it again",
                    self._name,
                    row.event_id,
                    row.stream_id,
                )
        if isinstance(failure, TurnLostError):
            _logger.warning("the relay of outbox %s stood still, and another one has taken over", self._name)
            return None
        if failure is not None and not isinstance(failure, SetbackError):  # then the next batch reads the rows again
            raise failure
        return len(rows)

    async def _store(self, table: Table, rows: Sequence[Row], storing: Storing, stored: list[Row]) -> None:
        """Store rows in their order, and add them to `stored`. Skip those that must wait for a parked one."""
        while rows:
            try:
                count = await storing.store_first(rows)
            except (OutboxError, ValueError) as refusal:
                row, reason = rows[0], storable(str(refusal), ERROR_CHARACTERS_MAX)
                held = [each for each in rows if self._is_strict or each.stream_id == row.stream_id]
                await table.park(row, reason, [each for each in held if each.tried_after is None])
                _logger.error("%s", self._about(ParkedRow(row.stream_id, row.event_id, reason)))
                rows = [] if self._is_strict else [each for each in rows if each.stream_id != row.stream_id]
            else:
                stored += rows[:count]
                rows = rows[count:]

    def _about(self, row: ParkedRow) -> str:
        problem = f"outbox {self._name} has parked event {row.event_id!r}, and stream {row.stream_id!r} waits"
        if self._is_strict:
            return f"{problem}: {row.error}. All later rows wait too"
        return f"{problem}: {row.error}. Later rows of other streams overtake it, because of strict_order=False"

    def _queued(self, outbox_id: str) -> AbstractAsyncContextManager[Turn]:
        return queued(self._journal, f"outbox {outbox_id}", self._clock)

    @asynccontextmanager
    async def _table(self) -> AsyncIterator[Table]:
        async with aclosing(Database(self._connect)) as database:
            yield Table(database, self._name, is_strict=self._is_strict)
