"""A missing file or a dead endpoint holds up as few other commands as possible, and the log tells of a stall."""

from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

import anyio
import pytest

from calliope import Journal, RecordedEvent, StorageError
from calliope.domain import ParkedEvents, Process, ProcessManager, Receptor, Send
from calliope.domain.receptors.run import OPEN_EVENTS_MAX
from calliope.testing import ManualClock
from replication import FileUnavailableError
from tests.unit.domain.processes.billing import Bill, Ordered, order

pytestmark = pytest.mark.anyio

KINDS = pytest.mark.parametrize("kind", ["receptor", "process"])


class Customers:
    """Receives the commands of a receptor or process manager. Each customer can be told to fail."""

    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        self.clock = ManualClock()
        self.errors: dict[str, Exception] = {}
        self.failure_seconds = 0.0
        self.calls = Counter[str]()
        self.served: list[str] = []
        self.running = self.most_running = 0

    async def __call__(self, to: str, command: Bill, /, *, command_id: str) -> None:
        self.calls[to] += 1
        self.running += 1
        self.most_running = max(self.most_running, self.running)
        try:
            await self.clock.sleep(self.failure_seconds if to in self.errors else 0)
        finally:
            self.running -= 1
        if to in self.errors:
            raise self.errors[to].with_traceback(None)
        self.served.append(to)

    def running_as(self, kind: str, **options: Any) -> Any:
        def bill(event: Ordered) -> Send:
            return Send(Bill(event.number), to=event.customer)

        options |= {"events": Ordered, "commands": Bill, "deliver": self, "clock": self.clock, "unique_ids": True}
        if kind == "receptor":
            return Receptor(self.journal, "billing", lambda record: bill(record.data), **options).running()
        process = Process(0, lambda record: record.data.customer, lambda _, event: bill(event), lambda state, _: state)
        return ProcessManager(self.journal, "billing", process, **options).running()

    async def order(self, *names: str) -> None:
        await order(self.journal, *[Ordered(1, name) for name in names])

    def fail(self, error: Exception, count: int) -> list[str]:
        self.errors = {f"late-{number}": error for number in range(count)}
        return list(self.errors)


@pytest.fixture
async def customers() -> AsyncIterator[Customers]:
    async with Journal.open("memory://") as journal:
        yield Customers(journal)


@KINDS
@pytest.mark.parametrize("parallelism", [1, 4])
async def test_missing_files_hold_up_no_other_command(customers, kind, parallelism):
    late = customers.fail(FileUnavailableError("photo"), 9)
    async with customers.running_as(kind, parallelism=parallelism):
        await customers.order(*late, "ada")
        assert customers.served == ["ada"]
        customers.errors.clear()
        await customers.clock.advance(1)
    assert sorted(customers.served) == ["ada", *late]
    assert customers.most_running <= parallelism


@KINDS
async def test_long_waits_for_files_leave_permits_for_other_commands(customers, kind):
    late = customers.fail(FileUnavailableError("photo"), 8)
    customers.failure_seconds = 60
    async with customers.running_as(kind, parallelism=4, stop_seconds=0.01):
        await customers.order(*late)
        await customers.clock.advance(150)
        await customers.order("ada")
        assert customers.served == ["ada"]


@KINDS
async def test_a_missing_file_is_never_parked_on_a_busy_system_and_is_logged_once(customers, kind, caplog):
    wrapped = RuntimeError("no invoice")
    wrapped.__cause__ = FileUnavailableError("photo")
    [late] = customers.fail(wrapped, 1)
    async with customers.running_as(kind, attempts=2):
        await customers.order(late)
        for _ in range(20):
            await customers.order("ada")
            await customers.clock.advance(5)
        assert customers.calls[late] < 30
        customers.errors.clear()
        await customers.clock.advance(10)
    assert customers.served == ["ada"] * 20 + [late]
    assert caplog.messages == ["a command to 'late-0' still waits for a file: no invoice"]


@KINDS
async def test_a_stop_does_not_wait_for_a_file_and_the_next_run_delivers_the_command(customers, kind):
    late = customers.fail(FileUnavailableError("photo"), 3)
    options = {"instance": "one"} if kind == "process" else {}
    with anyio.fail_after(60):
        async with customers.running_as(kind, parallelism=1, stop_seconds=3600, **options):
            await customers.order(*late)
    customers.errors.clear()
    async with customers.running_as(kind, **options):
        await customers.order("ada")
    assert sorted(customers.served) == ["ada", *late]


@KINDS
async def test_is_outage_can_park_a_missing_file_but_never_ends_a_run_for_an_unavailable_journal(customers, kind):
    customers.errors = {"ada": FileUnavailableError("photo"), "grace": StorageError("the database restarts")}
    async with customers.running_as(kind, attempts=1, is_outage=lambda error: False):
        await customers.order("ada", "grace")
        customers.errors.clear()
        await customers.clock.advance(1)
    [parked] = await ParkedEvents(customers.journal).all()
    assert "photo" in parked.error
    assert customers.served == ["grace"]


@KINDS
async def test_a_retry_whose_file_is_missing_holds_up_no_later_retry(customers, kind):
    customers.errors = {"ada": KeyError("bug"), "grace": KeyError("bug")}
    parked = ParkedEvents(customers.journal)
    async with customers.running_as(kind, attempts=1):
        await customers.order("ada")
        await customers.order("grace")
        customers.errors = {"ada": FileUnavailableError("photo")}
        for each in await parked.all():
            await parked.retry(each)
        await customers.clock.advance(1)
        assert customers.served == ["grace"]
        customers.errors.clear()
        if kind == "receptor":  # a process waits for the file instead
            [again] = await parked.all()
            assert "photo" in again.error
            await parked.retry(again)
        await customers.clock.advance(10)
    assert customers.served == ["grace", "ada"]
    assert await parked.all() == []


async def test_a_retried_event_whose_file_is_missing_leaves_a_parked_command(customers):
    addresses: dict[str, str] = {}
    customers.errors = {"ada": FileUnavailableError("photo")}
    parked = ParkedEvents(customers.journal)

    def bill(record: RecordedEvent[Ordered]) -> Send:
        return Send(Bill(1), to=addresses[record.data.customer])

    options = {"events": Ordered, "commands": Bill, "deliver": customers, "clock": customers.clock, "attempts": 1}
    async with Receptor(customers.journal, "billing", bill, unique_ids=True, **options).running():
        await customers.order("ada", "grace")
        addresses |= {"ada": "ada", "grace": "grace"}
        for each in await parked.all():
            await parked.retry(each)
        await customers.clock.advance(1)
        assert customers.served == ["grace"]
        customers.errors.clear()
        [command] = await parked.all()
        await parked.retry(command)
        await customers.clock.advance(1)
    assert customers.served == ["grace", "ada"]


@pytest.mark.parametrize(
    ("error", "endpoints", "events", "reason"),
    [
        (ConnectionRefusedError(), 1, OPEN_EVENTS_MAX, "its window is full: 256 events"),
        (FileUnavailableError(), 2, OPEN_EVENTS_MAX // 2, "its window is full: 256 events"),
        (ConnectionRefusedError(), 5, 1, "its parallelism of 4 is full"),
    ],
)
async def test_the_log_says_once_that_waiting_commands_stop_all_others(
    customers, caplog, error, endpoints, events, reason
):
    dead = customers.fail(error, endpoints)
    async with customers.running_as("receptor", parallelism=4):
        await customers.order(*dead * events)
        await customers.order("ada")
        await customers.clock.advance(30)
        assert customers.served == []
    [warning] = [each for each in caplog.messages if "delivers no other commands" in each]
    assert all(part in warning for part in ("receptor 'billing'", reason, "'late-0'"))


@pytest.mark.slow
async def test_a_backlog_that_fills_the_window_is_no_stall(customers, caplog):
    [late] = customers.fail(FileUnavailableError("photo"), 1)
    async with customers.running_as("receptor"):
        await customers.order(late, *["ada"] * (OPEN_EVENTS_MAX + 50))
    assert len(customers.served) == OPEN_EVENTS_MAX + 50
    assert not caplog.records


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize(("endpoints", "events"), [(1, 300), (70, 1)])
async def test_the_manuals_recipe_gets_past_dead_endpoints_and_loses_nothing(customers, endpoints, events):
    dead = customers.fail(ConnectionRefusedError(), endpoints) * events
    parked = ParkedEvents(customers.journal)
    async with customers.running_as("receptor", is_outage=lambda error: False, attempts=3):
        await customers.order(*dead)
        await customers.order("ada")
        await customers.clock.advance(15)
        assert customers.served == ["ada"]
        await customers.clock.advance(100)
        found = await parked.all()
        assert len(found) == len(dead)
        customers.errors.clear()
        await parked.retry(found[0])
        await customers.clock.advance(0)
    assert len(customers.served) == 2
