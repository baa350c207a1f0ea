"""What the web page learns about failed jobs, failed commands, and the processes that have received an event."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import anyio
import pytest

from calliope import Journal
from calliope.domain import Every, Once, ParkedEvents, Process, ProcessManager, Scheduler, Send
from calliope.domain.jobs.events import JobFailed, JobStarted
from calliope.inspection import related
from calliope.inspection.failing_commands import FailingCommands
from calliope.inspection.failing_jobs import failing_jobs
from calliope.inspection.related import record_at, related_records
from tests.unit.calliope.sqlite.damaged_journals import execute
from tests.unit.domain.inspected import Ordered

pytestmark = pytest.mark.anyio

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


@dataclass(frozen=True)
class Bill:
    pass


def billing(journal, effects):
    async def deliver(*_, **__):
        raise KeyError("no rate")

    process = Process(None, lambda record: record.data.order, lambda *_: effects)
    return ProcessManager(journal, "pay", process, events=Ordered, commands=Bill, deliver=deliver, attempts=1)


async def test_a_failed_job_counts_while_it_will_run_again_and_otherwise_for_a_day():
    now = NOON
    async with Journal.open("memory://", clock=lambda: int(now.timestamp() * 1_000_000)) as journal:
        scheduler, daily = Scheduler(journal, "office", {}), Every(timedelta(days=1))
        jobs = {"daily": daily, "cancelled": daily, "single": Once(NOON), "daily/now-2030": Once(NOON)}
        for job_id, schedule in jobs.items():
            await scheduler.schedule(job_id, "send", schedule)
            stream = journal.event_stream(f"calliope:job:office:{job_id}", JobStarted | JobFailed)
            reply = await stream.persist([JobStarted(job_id, "run", NOON, "me"), JobFailed(job_id, NOON, "OSError", 1)])
        await scheduler.cancel("cancelled")
        assert [run.job_id for run in await failing_jobs(journal)] == ["single", "daily"]
        now += timedelta(hours=25)
        assert [run.job_id for run in await failing_jobs(journal)] == ["daily"]
        failure = await record_at(journal, reply.position)
        assert (await related_records(journal, failure)).cause.type == "calliope.job.started"


@pytest.mark.parametrize(("damaged", "found"), [(2, ["new"]), (3, ["new", "old"])])
async def test_a_damaged_record_does_not_hide_other_failed_jobs(tmp_path, damaged, found):
    path = tmp_path / "journal.db"
    async with Journal.open(path) as journal:
        for job_id in ("old", "new"):
            await Scheduler(journal, "office", {}).schedule(job_id, "send", Every(timedelta(days=1)))
            stream = journal.event_stream(f"calliope:job:office:{job_id}", JobStarted | JobFailed)
            await stream.persist(JobFailed(job_id, NOON, "OSError", 1))
            await stream.persist(JobStarted(job_id, "run", NOON, "me"))
    execute(path, f"UPDATE event SET payload = x'80' WHERE position = {damaged}")
    async with Journal.open(path) as journal:
        assert [run.job_id for run in await failing_jobs(journal)] == found


async def test_a_command_that_was_parked_after_the_list_was_made_is_added_until_it_is_skipped():
    async with Journal.open("memory://") as journal:
        commands, events = FailingCommands(journal), ParkedEvents(journal)
        await journal.event_stream("order-1", Ordered).persist(Ordered("1"))
        async with billing(journal, [Send(Bill(), to="invoice-1")]).running():
            with anyio.fail_after(60):
                await journal.live_records(types="calliope.event-parked").run_first()
        (parked,) = await events.all()
        assert await commands.added_to([]) == await commands.added_to([parked]) == [(parked, parked.position, False)]
        await events.skip(parked)  # no worker runs, so the stream of the process does not show this
        assert await commands.added_to([]) == []


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
async def test_an_event_and_its_process_find_each_other_after_a_backlog(monkeypatch):
    monkeypatch.setattr(related, "NEAR_EVENTS", 10)
    async with Journal.open("memory://") as journal:
        orders = journal.event_stream("orders", Ordered)
        await orders.persist([Ordered(str(number % 100)) for number in range(699)])
        await orders.persist(Ordered("last"), event_id="an id without a position")
        async with billing(journal, []).running():
            with anyio.fail_after(60):
                await journal.live_records(prefix="calliope:process:pay:").take(700).run_collect()
        for position in (1, 256, 257, 500, 700):
            found = await related_records(journal, await record_at(journal, position))
            (step,) = found.effects
            assert (step.data.data["position"], found.is_complete) == (position, False)
            assert (await related_records(journal, step)).cause.position == position
