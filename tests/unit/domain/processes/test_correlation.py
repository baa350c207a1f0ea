"""What a request sets in motion for later keeps its correlation id."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import anyio
import pytest

from calliope import Journal, with_metadata
from calliope.domain import Every, Once, Process, ProcessManager, Scheduler, Send, SetDeadline, Timers

pytestmark = pytest.mark.anyio

SOON = timedelta(milliseconds=10)


@dataclass
class Noted:
    what: str


@dataclass
class Cancel:
    pass


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as opened:
        yield opened


async def first_effect(journal, worker, event_type=Cancel):
    with anyio.fail_after(60):
        async with worker.running():
            return await journal.live_records(prefix="effect", event_type=event_type).run_first()


async def test_a_deadline(journal):
    def react(state, noted):
        return Send(Cancel(), to="effect") if noted.what == "late" else SetDeadline("pay", Noted("late"), after=SOON)

    async def deliver(to, command, *, command_id):
        await journal.event_stream(to, Cancel).persist(command)

    with with_metadata(correlation_id="request-17"):
        await journal.event_stream("shop", Noted).persist(Noted("confirmed"))
    process = Process(0, lambda record: "1", react, lambda state, _: state)
    manager = ProcessManager(journal, "payment", process, events=Noted, commands=Cancel, deliver=deliver)
    assert (await first_effect(journal, manager)).metadata["correlation_id"] == "request-17"
    own = await journal.records(prefix="calliope:process:payment:").run_collect()
    assert {record.metadata.get("correlation_id") for record in own} == {"request-17"}


async def test_a_timer(journal):
    timers = Timers(journal, "reminders")
    with with_metadata(correlation_id="request-17"):
        await timers.set("tea", after=SOON)
    with anyio.fail_after(60):
        async with timers.running():
            assert (await timers.fired().run_first()).metadata["correlation_id"] == "request-17"


@pytest.mark.parametrize("repeats", [False, True])
async def test_a_job_unless_it_repeats(journal, repeats):
    async def note(run):
        await journal.event_stream("effect", Noted).persist(Noted(run.id))

    scheduler = Scheduler(journal, "office", {"note": note})
    with with_metadata(correlation_id="request-17"):
        await scheduler.schedule("job", "note", Every(SOON) if repeats else Once(datetime.now(UTC)))
    record = await first_effect(journal, scheduler, event_type=Noted)
    assert record.metadata["correlation_id"] == (record.data.what if repeats else "request-17")
