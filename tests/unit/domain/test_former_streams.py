"""Journals of an earlier version can still be used. Its timers, jobs, processes and receptors wrote to `<name>-<id>`.

The stored journal contains one hundred minutes of a small shop. `invoice-7` is an aggregate, and the events of a timer
named "invoice" are in the same stream. `tests/data/stored/write_domain.py` wrote it.
"""

import gzip
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from calliope import Journal
from calliope.copying import copy_journal
from calliope.domain import (
    JobRun,
    ProcessManager,
    Receptor,
    Scheduler,
    TimerFired,
    Timers,
)
from calliope.domain.reacting.agenda import LOOK_AGAIN_SECONDS
from calliope.flow.clock import settle
from calliope.testing import ManualClock
from tests.data.stored.write_domain import MINUTES, REMINDING, START, Invoice, Ordered, Overdue, Remind, invoice

pytestmark = pytest.mark.anyio

STORED = Path(__file__).parents[2] / "data" / "stored" / "1e82fc6" / "domain.db.gz"


class Shop:
    """The stored journal, copied into memory, at the time when it was stored."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.ahead = timedelta(minutes=MINUTES)
        self.journal = Journal.open("memory://", clock=self.wall_clock)
        self.clocks: dict[str, Any] = {"wall_clock": self.wall_clock, "clock": self.clock}
        self.delivered: list[object] = []
        self.runs: list[JobRun] = []

    def wall_clock(self) -> int:
        return round(((START + self.ahead).timestamp() + self.clock.now()) * 1_000_000)

    async def deliver(self, to: str, command: object, /, *, command_id: str) -> None:
        self.delivered.append(command)

    async def work(self, run: JobRun) -> None:
        self.runs.append(run)

    def timers(self, name: str) -> Timers:
        return Timers(self.journal, name, **self.clocks)

    def office(self) -> Scheduler:
        return Scheduler(self.journal, "office", {"work": self.work}, **self.clocks)

    def payments(self) -> ProcessManager[str, Ordered | Overdue]:
        return ProcessManager(
            self.journal,
            "payments",
            REMINDING,
            events=Ordered | Overdue,
            commands=Remind,
            deliver=self.deliver,
            unique_ids=False,
            **self.clocks,
        )

    def billing(self) -> Receptor[Ordered]:
        return Receptor(
            self.journal,
            "billing",
            invoice,
            events=Ordered,
            commands=Invoice,
            deliver=self.deliver,
            unique_ids=False,
            clock=self.clock,
        )

    async def pass_time(self, **time: float) -> None:
        """Set the wall clock forward, as if the computer had slept, and wait until this is detected."""
        self.ahead += timedelta(**time)
        await self.clock.advance(LOOK_AGAIN_SECONDS)

    async def versions(self, *stream_ids: str) -> list[int]:
        streams = {summary.stream_id: summary.sequence_number async for summary in self.journal.streams()}
        return [streams.get(stream_id, 0) for stream_id in stream_ids]


@pytest.fixture
async def shop(tmp_path: Path) -> AsyncIterator[Shop]:
    shop = Shop()
    (tmp_path / "stored.db").write_bytes(gzip.decompress(STORED.read_bytes()))
    async with Journal.open(tmp_path / "stored.db") as stored, shop.journal:
        await copy_journal(stored, shop.journal)
        yield shop


@pytest.mark.slow
async def test_timers_fire_and_a_stream_of_the_program_is_not_written_to(shop: Shop) -> None:
    reminders, invoice_timers = shop.timers("reminders"), shop.timers("invoice")
    assert await reminders.due("open") == START + timedelta(days=3)
    assert await reminders.due("cancelled") is None
    assert await invoice_timers.due("7") == START + timedelta(days=4)
    async with reminders.running(), invoice_timers.running():
        await shop.pass_time(days=5)
    fired = await reminders.fired().take(2).run_collect()
    assert [record.data for record in fired] == [
        TimerFired("fired", START + timedelta(minutes=1)),
        TimerFired("open", START + timedelta(days=3), {"to": "ada"}),
    ]
    assert (await invoice_timers.fired().run_first()).data == TimerFired("7", START + timedelta(days=4))
    assert await shop.versions("invoice-7", "reminders-open", "calliope:timer:invoice:7") == [2, 2, 1]


async def test_a_timer_in_a_stream_of_the_program_can_be_cancelled(shop: Shop) -> None:
    timers = shop.timers("invoice")
    assert await timers.cancel("7")
    assert not await timers.cancel("7")
    async with timers.running():
        await shop.pass_time(days=5)
    assert await shop.journal.records(types=TimerFired, prefix="calliope:").run_collect() == []
    assert await shop.versions("invoice-7") == [2]


@pytest.mark.slow
async def test_jobs_continue_in_their_former_streams(shop: Shop) -> None:
    office = shop.office()
    assert [job.job_id for job in await office.jobs()] == ["daily", "hourly", "long"]
    long = await office.job("long")
    assert long is not None
    async with office.running():
        for _ in range(8):
            await shop.pass_time(hours=1)
    assert [(run.planned - START, run.id) for run in shop.runs if run.job_id == "long"] == [
        (timedelta(minutes=90), long.run_id)
    ]
    assert [run.planned - START for run in shop.runs if run.job_id == "daily"] == [timedelta(hours=7)]
    assert [run.planned.hour for run in shop.runs if run.job_id == "hourly"] == [2, 3, 4, 5, 6, 7, 8, 9]
    assert await shop.versions("office-daily", "calliope:job:office:daily") == [3, 0]


@pytest.mark.slow
async def test_processes_receive_their_deadlines(shop: Shop) -> None:
    payments = shop.payments()
    assert await payments.parked() == {"2": "OSError: no mail server"}
    async with payments.running():
        await settle()
        assert shop.delivered == []
        assert await payments.retry("2")
        await shop.pass_time(seconds=2)
        assert shop.delivered == [Remind("2")]
        await shop.pass_time(days=14)
    assert sorted(shop.delivered, key=repr) == [Remind("1"), Remind("2"), Remind("2")]
    assert (await payments.status("1")).completed


@pytest.mark.slow
async def test_a_receptor_continues_after_the_last_event_that_it_handled(shop: Shop) -> None:
    billing = shop.billing()
    async with billing.running():
        await shop.journal.event_stream("order-3", Ordered).persist(Ordered("3"))
        await settle()
    assert shop.delivered == [Invoice("3")]
    [parked] = await billing.parked()
    assert await billing.retry(parked)
    assert shop.delivered == [Invoice("3"), Invoice("2")]
    assert await shop.versions("billing", "calliope:receptor:billing") == [2, 0]
