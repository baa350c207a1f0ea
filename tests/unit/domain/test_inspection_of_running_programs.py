"""Tools show processes, timers and jobs at once, although their programs save a checkpoint only every ten minutes."""

from datetime import timedelta

import pytest

from calliope import Journal
from calliope.domain import Every, Process, ProcessManager, Scheduler, SetDeadline, Timers
from calliope.domain.jobs.events import JobFailed, JobScheduled, JobSucceeded
from calliope.domain.jobs.schedule import Once
from calliope.domain.processes.events import DeadlineSet, ProcessCompleted
from calliope.domain.reacting.following import Checkpoint
from calliope.inspection import jobs, processes
from calliope.inspection.followers import followers_of
from calliope.inspection.processes import waiting_processes
from tests.unit.domain.inspected import DEADLINE, MORNING, Ordered, Overdue, Remind, persist, record

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as journal:
        yield journal


async def waiting_ids(journal):
    return [each.process_id for each in await waiting_processes(journal)]


async def test_a_deadline_is_shown_while_its_process_manager_runs(journal):
    def react(state, event):
        return [SetDeadline("payment", Overdue(event.order), after=timedelta(days=14))]

    async def deliver(to, command, /, *, command_id):
        pass

    process = Process(None, lambda record: record.data.order, react, lambda state, event: state)
    manager = ProcessManager(journal, "pay:ments", process, events=Ordered | Overdue, commands=Remind, deliver=deliver)
    async with manager.running():
        await persist(journal, "order-1", Ordered("1"))
        await journal.live_records(types=DeadlineSet, event_type=DeadlineSet).run_first()
        assert [(each.kind, each.name) for each in await followers_of(journal)] == [("process", "pay:ments")]
        (waiting,) = await waiting_processes(journal)
        assert (waiting.kind, waiting.process_id, list(waiting.deadlines)) == ("pay:ments", "1", ["payment"])


async def test_processes_that_completed_after_the_checkpoint_do_not_hide_waiting_ones(journal, monkeypatch):
    monkeypatch.setattr(processes, "PROCESSES_MAX", 1)
    for process_id in "123":
        await record(journal, f"calliope:process:pay:{process_id}", DEADLINE)
    checkpoint = Checkpoint(3, ["1", "2", "3"])
    await journal.snapshots.save_snapshot("calliope:process:pay/checkpoint", checkpoint, sequence_number=3)
    await record(journal, "calliope:process:pay:1", ProcessCompleted())
    assert await waiting_ids(journal) == ["2"]


async def test_a_process_in_a_stream_of_the_first_release_is_shown(journal):
    await record(journal, "pay-1", DEADLINE)
    await record(journal, "calliope:process:pay:2", DEADLINE)
    assert await waiting_ids(journal) == ["1", "2"]


async def test_sets_with_similar_names_are_each_found_once(journal):
    names = ["a", "a-b", "a:b", "a;", "ab"]
    for name in names:
        for number in "12":
            await Timers(journal, name).set(number, at=MORNING)
    await Scheduler(journal, "office", {}).schedule("daily", "report", Every(timedelta(days=1)))
    found = [(each.kind, each.name) for each in await followers_of(journal)]
    assert found == [("job", "office"), *(("timer", name) for name in names)]


async def test_the_timers_that_are_set_are_listed_by_their_times(journal):
    timers = Timers(journal, "reminders")
    await timers.set("lunch", at=MORNING + timedelta(hours=4))
    await journal.snapshots.save_snapshot(
        "calliope:timer:reminders/checkpoint", Checkpoint(1, ["lunch"]), sequence_number=1
    )
    await timers.set("tea", at=MORNING)
    await timers.set("cancelled", at=MORNING)
    await timers.cancel("cancelled")
    assert [(each.name, each.timer_id, each.due) for each in await jobs.timers_of(journal)] == [
        ("reminders", "tea", MORNING),
        ("reminders", "lunch", MORNING + timedelta(hours=4)),
    ]


async def test_a_failed_single_run_stays_visible_among_many_successful_runs(journal, monkeypatch):
    monkeypatch.setattr(jobs, "RUNS_MAX", 2)
    events = JobScheduled | JobSucceeded | JobFailed
    await Scheduler(journal, "office", {}).schedule("once", "report", Once(MORNING))
    await journal.event_stream("calliope:job:office:once", events).persist(JobFailed("once", MORNING, "OSError: x", 3))
    await journal.event_stream("calliope:job:office:often", events).persist([JobSucceeded("often", MORNING)] * 3)
    assert [(run.scheduler, run.job_id, run.error) for run in await jobs.latest_runs(journal)] == [
        ("office", "often", None),
        ("office", "often", None),
        ("office", "once", "OSError: x"),
    ]
