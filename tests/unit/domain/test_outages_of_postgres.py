"""A read-only database or a statement timeout in a user's handler parks nothing, and fails no job."""

from collections import Counter

import pytest
from psycopg import errors

from calliope import Journal
from calliope.domain import InMemory, ParkedEvents, Projection
from calliope.domain.jobs.events import JobSucceeded
from calliope.domain.jobs.schedule import Once
from calliope.domain.sql_view import SqlView
from calliope.testing import ManualClock
from tests.unit.domain.processes.billing import Ordered, order, receptor
from tests.unit.domain.projections.of_numbers import Counted, Happened, counted
from tests.unit.domain.scheduling import START, World

pytestmark = pytest.mark.anyio


def wrapped(cause: Exception) -> Exception:
    error = RuntimeError("the ORM failed")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("cause", "reason"), [(errors.QueryCanceled, "make them faster"), (errors.ReadOnlySqlTransaction, "the primary")]
)
async def test_a_handler_that_is_always_refused_stays_in_the_log(caplog, cause, reason):
    clock, target, failures = ManualClock(), InMemory(list), [wrapped(cause()) for _ in range(25)]
    async with Journal.open("memory://") as journal:
        projection = Projection("numbers", journal, target, attempts=1, clock=clock)

        @projection.on(Counted)
        def count(record, numbers):
            if failures:
                raise failures.pop()
            numbers.append(record.data.n)

        await journal.event_stream("a", Happened).persist(counted(1))
        async with projection.running():
            await clock.advance(300)
            await projection.wait_for(1, timeout=60)
    assert target.view == [1]
    assert [reason in record.message for record in caplog.records] == [False, True, True, False]


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
async def test_a_lot_that_takes_too_long_as_a_whole_is_divided(tmp_path):
    sizes = Counter()
    async with Journal.open("memory://") as journal, SqlView(tmp_path / "v.db", "CREATE TABLE t (n)") as view:
        projection = Projection("numbers", journal, view, attempts=1)

        @projection.on(Counted)
        def count(record, rows):
            sizes[rows] += 1
            if sizes[rows] > 4:
                raise errors.QueryCanceled
            rows.write("INSERT INTO t VALUES (:n)", n=record.data.n)

        await journal.event_stream("a", Happened).persist(counted(*range(8)))
        async with projection.running():
            await projection.wait_for(8, timeout=30)
        assert await view.fetch("SELECT n FROM t") == [(number,) for number in range(8)]


async def test_a_command_waits_for_its_database_also_while_others_succeed():
    clock, taken, refused = ManualClock(), [], {1}

    async def deliver(stream_id, command, /, *, command_id):
        if command.number in refused:
            raise wrapped(errors.ReadOnlySqlTransaction())
        taken.append(command.number)

    async with Journal.open("memory://") as journal:
        async with receptor(journal, deliver=deliver, attempts=1, clock=clock).running():
            for number in (1, 2, 3):
                await order(journal, Ordered(number, str(number)))
                await clock.advance(15)
            refused.clear()
            await clock.advance(15)
        assert (taken, await ParkedEvents(journal).all()) == ([2, 3, 1], [])


async def test_an_outage_in_a_job_is_no_attempt(caplog):
    world = World()
    world.failures = [wrapped(each()) for each in (errors.AdminShutdown, errors.QueryCanceled, errors.DiskFull)]
    async with world.journal:
        scheduler = world.scheduler(attempts=1)
        async with scheduler.running():
            await scheduler.schedule("report", "work", Once(START))
            await world.clock.advance(60)
        assert len(await world.recorded(JobSucceeded)) == 1
    assert [run.attempt for run in world.runs] == [1, 1, 1, 1]
    assert "job 'report' waits because of an outage" in caplog.text
