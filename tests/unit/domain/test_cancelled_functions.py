"""A worker cancels a user's function once, lets it clean up, and takes nothing that follows for a failure."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import anyio
import pytest

from calliope import Journal
from calliope.domain import (
    AtLeastOnce,
    InMemory,
    JobFailed,
    JournalOffsets,
    Once,
    Process,
    ProcessManager,
    Projection,
    Receptor,
    Scheduler,
    Send,
    in_thread,
)
from calliope.domain.reacting import grace
from calliope.domain.reacting.grace import with_grace
from tests.helpers.waiting import until
from tests.unit.domain.scheduling import START, World, rest

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

Function = Callable[..., Awaitable[None]]


@dataclass(frozen=True)
class Sold:
    number: int


@pytest.fixture
async def journal() -> AsyncIterator[Journal]:
    async with Journal.open("memory://") as journal:
        await journal.event_stream("sales", Sold).persist([Sold(1), Sold(2)])
        yield journal


async def scheduler(journal: Journal, function: Function) -> Scheduler:
    async def work(run: Any) -> None:
        await function()

    worker = Scheduler(journal, "office", {"work": work}, attempts=1, stop_seconds=0.01)
    await worker.schedule("export", "work", Once(datetime.now(UTC)))
    return worker


async def receptor(journal: Journal, function: Function) -> Receptor[Sold]:
    options: Any = {"events": Sold, "commands": Sold, "deliver": function, "attempts": 1, "stop_seconds": 0.01}
    return Receptor(journal, "billing", lambda record: Send(record.data, to="ledger"), **options)


async def saga(journal: Journal, function: Function) -> ProcessManager[int, Sold]:
    process = Process[int, Sold](
        initial=0,
        correlate=lambda record: "all",
        react=lambda state, event: [Send(event, to="ledger")],
        evolve=lambda state, event: state,
    )
    options: Any = {"events": Sold, "commands": Sold, "deliver": function, "attempts": 1, "stop_seconds": 0.01}
    return ProcessManager(journal, "billing", process, **options)


async def projection(journal: Journal, function: Function, **options: Any) -> Projection[None]:
    target = options.pop("target", None) or AtLeastOnce(None, JournalOffsets(journal))
    worker = Projection("search", journal, target, **{"attempts": 1, "stop_seconds": 0.01, **options})
    worker.on(Sold)(function)
    return worker


async def partitions(journal: Journal, function: Function) -> Projection[None]:
    return await projection(journal, function, partitions=2)


async def batches(journal: Journal, function: Function) -> Projection[None]:
    return await projection(journal, function, target=InMemory(list))


WORKERS = [scheduler, receptor, saga, projection, partitions, batches]


class Client:
    """Its first call waits until it is cancelled, and then runs a reaction in place of raising the cancellation."""

    def __init__(self, reaction: Callable[[], Awaitable[None]]) -> None:
        self.reaction, self.calls, self.is_called = reaction, 0, anyio.Event()

    async def call(self, *arguments: object, **named: object) -> None:
        self.calls += 1
        if self.calls == 1:
            self.is_called.set()
            try:
                await anyio.Event().wait()
            except anyio.get_cancelled_exc_class():
                await self.reaction()


async def absorb() -> None:
    pass


async def fail() -> None:
    raise ValueError("the rollback has failed")


async def disconnect() -> None:
    raise ConnectionError


async def leave_block(worker: Any, client: Client) -> None:
    async with worker.running():
        await client.is_called.wait()


async def leave_with_error(worker: Any, client: Client) -> None:
    with suppress(KeyError):
        async with worker.running():
            await client.is_called.wait()
            raise KeyError


async def cancel_task(worker: Any, client: Client, method: str = "run") -> None:
    task = asyncio.create_task(getattr(worker, method)())
    await client.is_called.wait()
    task.cancel()
    await asyncio.wait([task], timeout=60)
    assert task.cancelled()


ENDS = [leave_block, leave_with_error, cancel_task]

SLOW_STOP = (
    "projection 'search' has not stopped within 0.01 seconds, so it was cancelled. The next run repeats the "
    "unfinished work. If one event can take that long, pass a higher `stop_seconds`"
)


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("make", WORKERS)
async def test_a_clean_up_that_waits_finishes(journal: Journal, make: Any, end: Any) -> None:
    released = []

    async def release() -> None:
        for _ in range(5):
            await asyncio.sleep(0.001)
        released.append(await journal.event_stream("sales", Sold).query().run_collect())

    client = Client(release)
    await end(await make(journal, client.call), client)
    assert released == [[Sold(1), Sold(2)]]


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("reaction", [absorb, fail, disconnect])
@pytest.mark.parametrize("make", WORKERS)
async def test_an_interrupted_call_neither_succeeds_nor_fails(
    journal: Journal, make: Any, reaction: Any, end: Any, caplog: pytest.LogCaptureFixture
) -> None:
    client = Client(reaction)
    worker = await make(journal, client.call)
    await end(worker, client)
    assert client.calls == 1
    warnings = [record.message for record in caplog.records if record.levelname != "INFO"]
    assert warnings == ([SLOW_STOP] if end is leave_block and isinstance(worker, Projection) else [])
    types = {record.type async for record in journal.records()}
    assert not [name for name in types if name.endswith(("Failed", "Succeeded", "Parked", "Delivered"))]
    if make is not scheduler:  # a run begins again only when its lease has expired
        async with worker.running():
            await until(lambda: client.calls == 3)


@pytest.mark.event_loops("trio")
@pytest.mark.parametrize("make", WORKERS)
async def test_a_failed_clean_up_is_no_failure_on_trio(
    journal: Journal, make: Any, caplog: pytest.LogCaptureFixture
) -> None:
    client = Client(fail)
    worker = await make(journal, client.call)
    await leave_block(worker, client)
    assert caplog.messages == ([SLOW_STOP] if isinstance(worker, Projection) else [])
    assert not [record async for record in journal.records() if record.type.endswith(("Failed", "Parked"))]


@pytest.mark.parametrize("make", WORKERS)
async def test_a_clean_up_that_hangs_is_cancelled_after_the_grace_period(
    journal: Journal, make: Any, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(grace, "CLEAN_UP_SECONDS_MAX", 0.01)

    async def hang() -> None:
        for _ in range(3):
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()

    client = Client(hang)
    await leave_block(await make(journal, client.call), client)
    assert "its clean-up is cancelled too" in caplog.text


@pytest.mark.parametrize("reaction", [absorb, disconnect])
@pytest.mark.parametrize("method", ["catch_up", "rebuild"])
async def test_a_cancelled_call_of_a_projection_ends(journal: Journal, method: str, reaction: Any) -> None:
    client = Client(reaction)
    await cancel_task(await batches(journal, client.call), client, method)
    assert client.calls == 1


async def test_a_projection_ends_although_its_rollback_fails(journal: Journal) -> None:
    class Unreliable(InMemory[list[int]]):
        @asynccontextmanager
        async def transaction(self, *arguments: Any, **named: Any) -> AsyncIterator[Any]:
            try:
                async with super().transaction(*arguments, **named) as transaction:
                    yield transaction
            except asyncio.CancelledError:
                await fail()

    client = Client(absorb)
    await cancel_task(await projection(journal, client.call, target=Unreliable(list)), client)
    assert client.calls == 1


async def test_a_projection_finishes_its_event_within_stop_seconds(
    journal: Journal, caplog: pytest.LogCaptureFixture
) -> None:
    working, done = anyio.Event(), []

    async def index(record: Any, view: None) -> None:
        working.set()
        await asyncio.sleep(0.05)
        done.append(record.data)

    async with (await projection(journal, index, stop_seconds=60)).running():
        await working.wait()
    assert (done, await JournalOffsets(journal).load_offset("search")) == ([Sold(1)], 1)
    assert caplog.messages == []


@pytest.mark.parametrize(("seconds", "error"), [(-1, ValueError), ("5", TypeError)])
async def test_invalid_stop_seconds_are_refused(journal: Journal, seconds: object, error: type[Exception]) -> None:
    with pytest.raises(error, match="stop_seconds"):
        await projection(journal, absorb, stop_seconds=seconds)


@pytest.mark.slow
@pytest.mark.parametrize("make", WORKERS)
async def test_a_stop_respects_a_shield_and_cancels_after_it(journal: Journal, make: Any) -> None:
    steps, client = [], Client(absorb)

    async def commit(*arguments: object, **named: object) -> None:
        with anyio.CancelScope(shield=True):
            client.is_called.set()
            await asyncio.sleep(0.1)
            steps.append("committed")
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.001)
            steps.append("released")

    await leave_block(await make(journal, commit), client)
    assert steps == ["committed", "released"]


async def test_a_task_group_of_the_function_does_not_absorb_the_cancellation() -> None:
    working, steps = anyio.Event(), []

    async def work() -> None:
        async with anyio.create_task_group():
            working.set()
            await anyio.Event().wait()
        steps.append("went on")

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(with_grace, "work", work)
        await working.wait()
        tasks.cancel_scope.cancel()
    assert steps == []


async def test_the_caller_gets_the_result_of_a_thread_that_no_cancellation_has_reached() -> None:
    def work() -> int:
        anyio.from_thread.run_sync(scope.cancel)
        return threading.get_ident()

    result = None
    with anyio.CancelScope() as scope:
        result = await with_grace("work", in_thread(work))
    assert result not in (None, threading.get_ident())


@pytest.mark.parametrize("reaction", [absorb, fail, disconnect])
async def test_an_attempt_that_timeout_seconds_has_cancelled_has_timed_out(reaction: Any) -> None:
    world, released = World(), []

    async def release() -> None:
        await world.clock.sleep(1)
        released.append(world.clock.now())
        await reaction()

    client = Client(release)

    async def work(run: Any) -> None:
        await client.call()

    async with world.journal:
        await world.scheduler().schedule("fetch", "work", Once(START))
        async with world.scheduler(timeout_seconds=20, attempts=1, tasks={"work": work}).running():
            await world.clock.advance(60)
            await rest()
        [failed] = await world.recorded(JobFailed)
    assert failed.error.startswith("TimeoutError")
    assert released == [21]


@pytest.fixture
async def file_journal(tmp_path: Path) -> AsyncIterator[Journal]:
    """A journal that stores the write of a caller that is already cancelled."""
    async with Journal.open(tmp_path / "sales.db") as journal:
        await journal.event_stream("sales", Sold).persist([Sold(1), Sold(2)])
        yield journal


async def wait() -> None:
    await anyio.Event().wait()


async def wait_in_a_task_group() -> None:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(wait)


async def wait_with_a_timeout() -> None:
    with anyio.fail_after(600):
        await wait()


async def clean_up_behind_a_shield() -> None:
    with anyio.move_on_after(0.001, shield=True):
        await wait()


@pytest.mark.event_loops("trio")
@pytest.mark.parametrize("reaction", [absorb, fail, clean_up_behind_a_shield])
@pytest.mark.parametrize("work", [wait, wait_in_a_task_group, wait_with_a_timeout])
@pytest.mark.parametrize("make", WORKERS)
async def test_a_call_that_absorbs_its_cancellation_on_trio_is_not_done(
    file_journal: Journal, make: Any, work: Any, reaction: Any
) -> None:
    client = Client(absorb)

    async def call(*arguments: object, **named: object) -> None:
        client.calls += 1
        if client.calls == 1:
            client.is_called.set()
            with suppress(BaseException):
                await work()
            await reaction()

    worker = await make(file_journal, call)
    await leave_block(worker, client)
    if make is scheduler:
        job = await worker.job("export")
        assert (job.succeeded, job.failed) == (0, 0)
    else:
        async with worker.running():
            await until(lambda: client.calls == 3)


@pytest.mark.event_loops("trio")
async def test_the_own_cancellations_of_a_handler_do_not_repeat_it_on_trio(journal: Journal) -> None:
    client = Client(absorb)

    async def send(record: Any, view: None) -> None:
        with anyio.move_on_after(0.001):
            await wait()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(wait)
            tasks.cancel_scope.cancel()
        client.is_called.set()
        with anyio.CancelScope(shield=True):  # as in a thread: the stop's cancellation does not arrive
            await anyio.sleep(0.1)

    await leave_block(await projection(journal, send), client)
    assert await JournalOffsets(journal).load_offset("search") == 1
