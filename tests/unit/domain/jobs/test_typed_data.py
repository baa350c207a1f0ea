"""A job's function gets its data with the type that it declares."""

# ruff: noqa: UP037 - programs write their types in these forms too

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, make_dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Annotated, Any, NamedTuple
from uuid import UUID

import attrs
import msgspec
import pydantic
import pytest

from calliope import EventEncodingError, event, upcast
from calliope.domain import Every, JobFailed, JobRun, Once, in_thread
from calliope.domain.jobs.events import JobScheduled
from calliope.domain.jobs.streams import SNAPSHOT_EVENTS, JobStreams
from calliope.inspection.jobs import jobs_of, retry_run, run_now
from calliope.personal import Personal
from tests.helpers.samples import for_each_sample
from tests.unit.domain.scheduling import MINUTE, START, UnreliableWorld, World, rest

pytestmark = pytest.mark.anyio

ORDER = UUID(int=7)


@dataclass
class Report:
    to: str
    order: UUID = ORDER


@dataclass
class UrgentReport(Report):
    pass


@attrs.define
class Invoice:
    amount: Decimal


class Shipment(msgspec.Struct):
    at: datetime


class Reminder(pydantic.BaseModel):
    due: date


class Colour(Enum):
    RED = "red"


class Seat(NamedTuple):
    row: int


@pytest.fixture
async def world() -> AsyncIterator[UnreliableWorld]:
    world = UnreliableWorld()
    async with world.journal:
        yield world


def worker(world: World, hint: Any, task: str = "work", **options: Any):
    async def work(run: JobRun[hint]) -> None:
        await world.work(run)

    return world.scheduler(tasks={task: work}, **options)


async def data_of_runs(world: World, scheduler, seconds: float = 10) -> list[Any]:
    async with scheduler.running():
        await rest()
        await world.clock.advance(seconds)
        await rest()
    return [run.data for run in world.runs]


@pytest.mark.parametrize("knows_function", [True, False])
@pytest.mark.parametrize(
    ("hint", "data"),
    [
        (Report, Report("ada")),
        (Report, UrgentReport("ada")),
        (Invoice, Invoice(Decimal("1.50"))),
        (Shipment, Shipment(datetime(2027, 7, 1, tzinfo=timezone(timedelta(hours=2))))),
        (Reminder, Reminder(due=date(2027, 1, 1))),
        (Report | Reminder | None, Reminder(due=date(2027, 1, 1))),
        (Report | None, None),
        (UUID, ORDER),
        (Colour, Colour.RED),
        (Seat, Seat(3)),
        (tuple[UUID, int], (ORDER, 3)),
        (tuple[int, ...], (1, 2)),
        (list[Report], [Report("ada")]),
        (dict[str, Decimal], {"fee": Decimal(1)}),
        (frozenset[int], frozenset({1})),
        (str, "ada"),
    ],
)
async def test_the_function_gets_what_was_scheduled(world, hint, data, knows_function):
    scheduler = worker(world, hint) if knows_function else world.scheduler(tasks=None)
    await scheduler.schedule("once", "work", Once(START), data=data)
    job = await worker(world, hint).job("once")
    assert (job.task, job.data) == ("work", data)
    assert repr(await data_of_runs(world, worker(world, hint))) == repr([data])


class Office:
    async def __call__(self, run: "JobRun[Report]") -> None: ...
    async def send(self, run: JobRun["Report"], other: "Undefined" = None) -> None: ...  # noqa: F821


def blocking(prefix: str, run: "JobRun[Report]") -> None: ...


@pytest.mark.parametrize("function", [Office(), Office().send, in_thread(partial(blocking, "a"))])
async def test_the_type_is_found_in_every_kind_of_function(world, function):
    scheduler = world.scheduler(tasks={"work": function})
    await scheduler.schedule("once", "work", Once(START), data=Report("ada"))
    assert (await scheduler.job("once")).data == Report("ada")


async def test_only_a_type_of_data_that_cannot_be_found_is_refused(world):
    async def typed(run: "JobRun[Undefined]") -> None: ...  # noqa: F821
    async def untyped(run: "ForTypeCheckers") -> None: ...  # noqa: F821

    world.scheduler(tasks={"work": untyped})
    with pytest.raises(TypeError, match="'work' cannot be found: name 'Undefined'"):
        world.scheduler(tasks={"work": typed})


@pytest.mark.parametrize(
    ("hint", "data", "message"),
    [
        (Any, Report("ada"), r"run: JobRun\[Report\]"),
        (Any, ORDER, r"run: JobRun\[Report\]"),
        (Report, ORDER, "declares Report"),
        (Report, None, "cannot be read as Report"),
        (Report, {"recipient": "ada"}, "missing required field `to`"),
        (Report, Report(7), "Expected `str`"),
        (Report | Invoice, {"to": "ada"}, "do not say which class"),
        (tuple[UUID, int], (ORDER, "3"), "Expected `int`"),
        (None, object(), "cannot be stored"),
        (None, [ORDER, "text"], "cannot be stored"),
    ],
)
async def test_data_that_the_function_would_not_get_are_refused(world, hint, data, message):
    scheduler = world.scheduler(tasks=None) if hint is None else worker(world, hint)
    with pytest.raises(EventEncodingError, match=message):
        await scheduler.schedule("once", "work", Once(START), data=data)
    assert await scheduler.job("once") is None


async def test_personal_fields_are_refused(world):
    mail = make_dataclass("Mail", [("customer", str), ("address", Annotated[str, Personal("customer")])])
    for hint in (mail, list[mail]):
        with pytest.raises(TypeError, match="pass the person's id"):
            worker(world, hint)
    with pytest.raises(EventEncodingError, match="pass the person's id") as raised:
        await world.scheduler(tasks=None).schedule("once", "work", Once(START), data=mail("17", "ada@example.org"))
    assert "ada@" not in str(raised.value)


@pytest.mark.parametrize(
    ("hint", "stored", "read"),
    [(Report, {"to": "ada"}, Report("ada")), (UUID, str(ORDER), ORDER), (tuple[int, int], [1, 2], (1, 2))],
)
async def test_a_job_with_plain_data_runs_after_its_function_got_a_type(world, hint, stored, read):
    await world.scheduler().schedule("once", "work", Once(START), data=stored)
    assert await data_of_runs(world, worker(world, hint)) == [read]


async def test_plain_data_stay_plain_for_workers_without_the_type(world):
    await worker(world, Report).schedule("once", "work", Once(START), data={"to": "ada"})
    assert await data_of_runs(world, world.scheduler()) == [{"to": "ada"}]


async def test_a_renamed_field_fails_the_run_until_there_is_an_upcaster(world):
    await worker(world, Report).schedule("once", "work", Once(START), data=Report("ada"))
    fields = [("recipient", str, "")]
    assert await data_of_runs(world, worker(world, make_dataclass("Report", [*fields, ("order", UUID, ORDER)]))) == []
    (failed,) = await world.recorded(JobFailed)
    assert "'to' where Report has 'recipient'" in failed.error

    renamed = event(version=2)(make_dataclass("Report", fields))
    upcast(renamed, from_version=1)(lambda old: {"recipient": old["to"]})
    await retry_run(world.journal, "office", "once")
    assert await data_of_runs(world, worker(world, renamed)) == [renamed("ada")]


@pytest.mark.parametrize("hint", [Any, Invoice, make_dataclass("Report", [("to", str)])])
async def test_a_worker_that_lacks_the_class_or_version_leaves_the_job_and_says_so_once(world, hint, caplog):
    newer = event(version=2)(make_dataclass("Report", [("to", str)]))
    for job_id in "ab":
        await worker(world, newer).schedule(job_id, "work", Once(START), data=newer("ada"))
    assert await data_of_runs(world, worker(world, hint)) == []
    (warning,) = caplog.messages
    assert "('Report', version 2)" in warning
    assert await data_of_runs(world, worker(world, newer)) == [newer("ada")] * 2


async def test_scheduling_the_same_data_again_writes_nothing(world):
    scheduler = worker(world, set[int])
    assert list({0, 8}) != list(set([8, 0]))  # noqa: C405 - as the order of texts differs between processes
    for data in ({0, 8}, set([8, 0]), {1}):  # noqa: C405
        await scheduler.schedule("often", "work", Every(MINUTE), data=data)
    assert len(await world.recorded(JobScheduled)) == 2


async def test_each_attempt_gets_its_own_copy(world):
    async def work(run: JobRun[Report]) -> None:
        run.data.to += "!"
        await world.work(run)

    world.failures.append(OSError())
    scheduler = world.scheduler(tasks={"work": work})
    await scheduler.schedule("once", "work", Once(START), data=Report("ada"))
    assert await data_of_runs(world, scheduler) == [Report("ada!")] * 2


async def test_an_interrupted_run_keeps_its_data_if_its_task_was_renamed(world):
    first, second = worker(world, Report, runner="a"), worker(world, Report, "renamed", runner="a")
    await first.schedule("once", "work", Once(START), data=Report("ada"))
    world.lasts_seconds = 5
    async with world.until_killed(first):
        await second.schedule("once", "renamed", Once(START), data={"to": "grace"})
    assert await data_of_runs(world, second) == [Report("ada")] * 2


@pytest.mark.slow
async def test_the_data_survive_snapshots_and_tools_that_lack_the_class(world):
    tool = world.scheduler(tasks=None)
    for number in range(SNAPSHOT_EVENTS + 2):
        await tool.schedule("daily", "work", Every(1440 * MINUTE), data=Report(str(number)))
        job = await tool.job("daily")
    assert await world.journal.snapshots.list_snapshots(job.stream_id)
    await tool.schedule("copy", job.task, Once(START), data=job.data)
    await run_now(world.journal, "office", "daily", START)
    assert await data_of_runs(world, worker(world, Report)) == [Report(str(SNAPSHOT_EVENTS + 1))] * 2
    assert [known.job.task for known in await jobs_of(world.journal)] == ["work"]


@for_each_sample("typed-jobs-1.json")
async def test_the_stored_form_is_read_and_written(world, sample):
    stored, values = json.loads(sample.read_text()), [Report("ada"), (ORDER, 3)]
    scheduler, streams = worker(world, Report | tuple[UUID, int]), JobStreams(world.journal, "office")
    for number, (each, value) in enumerate(zip(stored, values, strict=True)):
        old = JobScheduled(f"old-{number}", each["task"], Once(START), "once", START - MINUTE, each["data"])
        await streams.new_stream(old.job_id).persist(old)
        await scheduler.schedule(f"new-{number}", "work", Once(START + 60 * MINUTE), data=value)
        job = await streams.load(f"new-{number}")
        assert {"task": job.task, "data": job.data} == each
    assert sorted(await data_of_runs(world, scheduler), key=repr) == sorted(values, key=repr)
