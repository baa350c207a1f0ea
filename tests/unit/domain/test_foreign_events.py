"""Projections, processes, jobs and timers continue if another program has written to their streams."""

from datetime import UTC, datetime, timedelta

import pytest

from calliope import Journal, UnknownEventTypeError, UntypedEvent
from calliope.domain import Every, InMemory, Once, ParkedEvents, ProcessManager, Projection, Receptor, Scheduler, Timers
from calliope.domain.processes.process import Process, Send
from calliope.domain.retention.finished import remove_finished
from calliope.flow.clock import settle
from calliope.inspection.followers import followers_of, request_rebuild
from calliope.inspection.jobs import jobs_of, timers_of
from calliope.inspection.processes import waiting_processes
from calliope.testing import ManualClock
from tests.unit.domain.processes.payments import Confirmed, Ship

pytestmark = pytest.mark.anyio

HOUR = timedelta(hours=1)


async def intrude(journal, *stream_ids, type_name="Note"):
    for stream_id in stream_ids:
        await journal.event_stream(stream_id, UntypedEvent).persist([UntypedEvent(type_name, {"a": "1"})] * 2)


async def test_a_projection_runs_and_takes_requests(journal):
    await intrude(journal, "calliope:projection:orders", "calliope:rebuilds:orders")
    seen = []
    projection = Projection("orders", journal, InMemory(list))
    projection.on(Confirmed)(lambda record, view: seen.append(record.data))
    await journal.event_stream("shop", Confirmed).persist(Confirmed("1"))
    await projection.catch_up()
    assert seen == [Confirmed("1")]
    assert await request_rebuild(journal, "orders") == 3
    assert [(each.name, each.is_rebuild_requested) for each in await followers_of(journal)] == [("orders", True)]


async def test_an_unknown_event_of_a_newer_release_is_not_ignored(journal):
    await intrude(journal, "calliope:projection:orders", type_name="calliope.newer")
    with pytest.raises(UnknownEventTypeError, match=r"calliope\.newer"):
        await ParkedEvents(journal).all()


@pytest.mark.slow
async def test_processes_and_receptors_deliver_their_commands(memory_journal):
    journal, delivered = memory_journal, []

    async def deliver(to, command, /, *, command_id):
        delivered.append(to)

    own = ["calliope:process:p:1", "calliope:parked:process:p", "calliope:receptor:r", "calliope:parked:receptor:r"]
    process = Process(0, lambda record: "1", lambda count, event: Send(Ship("1"), to=f"p{count}"), lambda n, _: n + 1)
    options = {"events": Confirmed, "commands": Ship, "deliver": deliver, "clock": ManualClock()}
    manager = ProcessManager(journal, "p", process, **options)
    receptor = Receptor(journal, "r", lambda record: Send(Ship("1"), to="r"), **options)
    await intrude(journal, *own)
    async with manager.running(), receptor.running():
        for _ in range(2):
            await journal.event_stream("shop", Confirmed).persist(Confirmed("1"))
            await settle()
            await intrude(journal, *own)
    assert sorted(delivered) == ["p1", "p2", "r", "r"]
    assert await waiting_processes(journal) == []
    assert await ParkedEvents(journal).all() == []
    assert (await remove_finished(journal, timedelta(0))).streams == 0


async def test_a_timer_survives_the_removal_of_old_events_and_fires_once(memory_journal):
    journal, timers = memory_journal, Timers(memory_journal, "t", clock=ManualClock())
    due = datetime(2020, 1, 1, tzinfo=UTC)
    await intrude(journal, "calliope:timer:t:tea", "calliope:timer:t:never")
    await timers.set("tea", at=due)
    await intrude(journal, "calliope:timer:t:tea")
    await remove_finished(journal, timedelta(0))
    assert [(each.timer_id, each.due) for each in await timers_of(journal)] == [("tea", due)]
    for _ in range(2):
        async with timers.running():
            await settle()
    stream = journal.event_stream("calliope:timer:t:tea", UntypedEvent)
    assert await stream.version() == 6
    assert await timers.due("tea") is None


async def test_a_job_is_scheduled_and_runs(memory_journal):
    journal, runs = memory_journal, []

    async def work(run):
        runs.append(run.job_id)

    scheduler = Scheduler(journal, "s", {"work": work}, clock=ManualClock())
    await intrude(journal, "calliope:job:s:once", "calliope:job:s:never")
    await scheduler.schedule("once", "work", Once(datetime(2020, 1, 1, tzinfo=UTC)))
    await scheduler.schedule("often", "work", Every(HOUR))
    await intrude(journal, "calliope:job:s:once", "calliope:job:s:often")
    async with scheduler.running():
        await settle()
    assert runs == ["once"]
    assert [each.job.job_id for each in await jobs_of(journal)] == ["often"]
    assert await scheduler.cancel("often")


@pytest.mark.parametrize("kind", ["plain", "replicated"])
@pytest.mark.parametrize("end", ["", "x", "x:", "x:y"])
async def test_the_lists_work_whatever_the_stream_is_called(memory_journal: Journal, kind, end):
    journal = memory_journal
    for start in ("projection", "rebuilds", "parked:process", "process", "receptor", "job", "timer"):
        if kind == "plain":
            await intrude(journal, f"calliope:{start}:{end}")
        else:
            stream = journal.replicated_event_stream(
                f"calliope:{start}:{end}", UntypedEvent, replica_id="berlin", follows="observed"
            )
            await stream.persist(UntypedEvent("Note", {}))
    assert await jobs_of(journal) == await timers_of(journal) == await waiting_processes(journal) == []
