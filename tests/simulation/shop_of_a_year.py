"""A shop that runs for a simulated year: customers, a program with everything that reacts to events, and operators.

An order is billed by a receptor. A process reminds the customer, and again if the order is not paid within 14 days. A
projection counts orders, and jobs run each night and each morning. The year begins with a journal that an earlier
version stored. During the year the program is restarted, killed and upgraded, and its journal is unavailable or
replaced by a backup.

Everything happens on clocks that the simulation moves. One seed decides what customers and operators do. The program
draws its own random numbers, because the event loop decides how many it needs.
"""

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any, NamedTuple

from calliope import Journal, RecordedEvent
from calliope.domain import (
    AtLeastOnce,
    CancelDeadline,
    Complete,
    Cron,
    Effect,
    Every,
    InMemory,
    JobRun,
    JournalOffsets,
    Process,
    ProcessManager,
    Projection,
    Receptor,
    Scheduler,
    Send,
    SetDeadline,
)
from calliope.domain.reacting.agenda import LOOK_AGAIN_SECONDS
from calliope.errors import StorageError
from calliope.testing import ManualClock
from tests.data.stored.write_domain import Invoice, Ordered, Overdue, Remind, invoice
from tests.unit.domain.away import AwayStore, journal_on

START = datetime(2030, 1, 1, 2, tzinfo=UTC)
STEP = timedelta(hours=2)
PAYMENT_DAYS = 14
CLOSING_DAYS = 20
"""How long the shop goes on without new orders, so that each is paid or overdue in the end."""

NIGHTLY = Cron("30 2 * * *", "Europe/Berlin")


@dataclass(frozen=True)
class Paid:
    """An order was paid."""

    order: str


@dataclass(frozen=True)
class Reminded:
    """The state of a process since the program was upgraded."""

    last: str


Happened = Ordered | Paid | Overdue


class Delivered(NamedTuple):
    """A command that was executed outside the program, where nothing can be undone."""

    command: Remind | Invoice
    command_id: str


def react(state: Any, event: Happened) -> Sequence[Effect]:
    """Remind of an order that was placed, and of one that is overdue."""
    if isinstance(event, Paid):
        return [CancelDeadline("payment"), Complete()]
    remind = Send(Remind(event.order), to=f"mail-{event.order}")
    if isinstance(event, Overdue):
        return [remind, Complete()]
    return [remind, SetDeadline("payment", Overdue(event.order), after=timedelta(days=PAYMENT_DAYS))]


def order_of(record: RecordedEvent[Happened]) -> str:
    """Return the id of the process that an event concerns."""
    return record.data.order


FIRST_VERSION: Process[Any, Happened] = Process("new", order_of, react, lambda state, event: type(event).__name__)
UPGRADED: Process[Any, Happened] = Process(
    Reminded("nothing"), order_of, react, lambda state, event: Reminded(type(event).__name__)
)


class Killed(Exception):
    """The program was killed."""


class Shop:
    """The world: time, the stored journal, customers, and the program that runs now.

    Attributes:
        delivered: the commands that were executed outside the program.
        runs: which runs of jobs there were.
        view: the numbers of events of each kind, in a database that is not restored with the journal.
        thanked: the orders whose customers got a mail when they had paid.
        incidents: what operators did, and how often.
    """

    def __init__(self, store: AwayStore, seed: int) -> None:
        self.clock = ManualClock()
        self.ahead = timedelta(0)
        self.random = Random(seed)
        self.chance = Random(seed)
        self.delivered: list[Delivered] = []
        self.runs: list[JobRun] = []
        self.incidents: Counter[str] = Counter()
        self.view = InMemory[Counter[str]](Counter)
        self.thanked: list[str] = []
        self.store = store
        self.backup = store.copied()
        self.is_upgraded = False
        self.orders = 100
        self.payments: dict[str, datetime] = {}
        self._running = AsyncExitStack()

    def now(self) -> datetime:
        """Return the time of the wall clock."""
        return START + self.ahead + timedelta(seconds=self.clock.now())

    def wall_clock(self) -> int:
        """Return the time of the wall clock, in microseconds since 1970 UTC."""
        return round(self.now().timestamp() * 1_000_000)

    async def pass_time(self, time: timedelta) -> None:
        """Set the wall clock forward, and give everything that waits by it time to notice."""
        self.ahead += time
        await self.clock.advance(LOOK_AGAIN_SECONDS)

    # The program.

    async def start(self) -> None:
        """Start the program, as each deployment does."""
        self.journal = await self._running.enter_async_context(journal_on(self.store, self.wall_clock))
        clocks: dict[str, Any] = {"clock": self.clock, "chance": self.chance.random, "stop_seconds": 0.01}
        self.sales = Projection("sales", self.journal, self.view, clock=self.clock, random=self.chance.random)
        mails = AtLeastOnce(self.thanked, JournalOffsets(self.journal))
        self.thanks = Projection("thanks", self.journal, mails, clock=self.clock, random=self.chance.random)
        for kind in (Ordered, Paid):
            self.sales.on(kind)(count)
        self.thanks.on(Paid)(thank)
        self.manager = ProcessManager(
            self.journal,
            "payments",
            UPGRADED if self.is_upgraded else FIRST_VERSION,
            events=Happened,
            commands=Remind,
            deliver=self.deliver,
            state_type=Reminded if self.is_upgraded else str,
            snapshot_every=3,
            unique_ids=START,  # the earlier version ran without it
            wall_clock=self.wall_clock,
            **clocks,
        )
        self.receptor = Receptor(
            self.journal,
            "billing",
            invoice,
            events=Ordered,
            commands=Invoice,
            deliver=self.deliver,
            unique_ids=START,
            **clocks,
        )
        self.scheduler = Scheduler(
            self.journal, "office", {"work": self.work}, late_seconds=3 * 3600, wall_clock=self.wall_clock, **clocks
        )
        for part in (self.sales, self.thanks, self.manager, self.receptor, self.scheduler):
            await self._running.enter_async_context(part.running())
        await self.scheduler.schedule("nightly", "work", NIGHTLY, missed="all")
        await self.scheduler.schedule("daily", "work", Cron("0 8 * * *", "Europe/Berlin"), data={"to": "ada"})
        await self.scheduler.schedule("hourly", "work", Every(timedelta(hours=6)))

    async def stop(self) -> None:
        """Stop the program cleanly."""
        await self._running.aclose()
        self.store = self.store.copied()

    async def kill(self) -> None:
        """End the program; what it would write on its way out is lost."""
        stored = self.store.copied()
        with suppress(Killed):
            async with self._running:
                raise Killed
        self.store = stored

    async def deliver(self, to: str, command: Any, /, *, command_id: str) -> None:
        """Carry out a command in the world outside, which sometimes takes time."""
        self.delivered.append(Delivered(command, command_id))
        await self.clock.sleep(self.chance.choice([0, 0, 0, 1, 15, 40]))

    async def work(self, run: JobRun) -> None:
        """Do the work of all jobs."""
        self.runs.append(run)

    # What happens.

    async def live(self, days: int) -> None:
        """Let days pass in which customers and operators do what they do."""
        end = self.now() + timedelta(days=days)
        while self.now() < end:
            await self.have_an_incident()
            if self.random.random() < 0.15:
                await self.place_order()
            await self.pay_orders()
            await self.pass_time(STEP)
        for _ in range(4 * CLOSING_DAYS):
            await self.pay_orders()
            await self.pass_time(timedelta(hours=6))

    async def place_order(self) -> None:
        """Order something; two thirds of the customers pay in time, some pay late, some never do."""
        self.orders += 1
        order = str(self.orders)
        await self.journal.event_stream(f"order-{order}", Ordered).persist(Ordered(order), event_id="ordered")
        days = self.random.choice([1, 3, 6, 11, PAYMENT_DAYS + 4, None])
        if days is not None:
            self.payments[order] = self.now() + timedelta(days=days)

    async def have_a_rush(self) -> None:
        """Place many orders at once, so that most are still in progress when something happens to the program."""
        for _ in range(self.random.randrange(20)):
            await self.place_order()

    async def pay_orders(self) -> None:
        """Pay what is to be paid now."""
        for order in [order for order, time in self.payments.items() if time <= self.now()]:
            del self.payments[order]
            orders = self.journal.event_stream(f"order-{order}", Happened)
            if await orders.version():  # else it was lost with the journal that a backup replaced
                await orders.persist(Paid(order), event_id="paid")

    async def have_an_incident(self) -> None:
        """Do what operators do now and then."""
        incident = self.random.choices(
            ["none", "restart", "kill", "outage", "backup", "restore", "upgrade"], [940, 15, 12, 15, 12, 2, 4]
        )[0]
        self.incidents[incident] += 1
        match incident:
            case "restart":
                await self.have_a_rush()
                await self.stop()
                await self.start()
            case "kill":
                await self.have_a_rush()
                await self.kill()
                await self.pass_time(timedelta(minutes=self.random.randrange(300)))
                await self.start()
            case "outage":
                await self.be_away(timedelta(seconds=self.random.choice([1, 60, 3600, 5 * 3600])))
            case "backup":
                self.back_up()
            case "restore":
                await self.stop()
                self.store = self.backup.copied()
                await self.start()
            case "upgrade":
                await self.stop()
                self.is_upgraded = True
                await self.start()

    def back_up(self) -> None:
        """Keep a copy of the journal."""
        self.backup = self.store.copied()

    async def be_away(self, time: timedelta) -> None:
        """Take the journal away from the running program for some time."""
        self.store.away = True
        with suppress(StorageError):
            await self.journal.event_stream("unheard", Ordered).persist(Ordered("0"))
        await self.pass_time(time)
        self.store.away = False
        for _ in range(3):
            await self.pass_time(timedelta(seconds=10))


def count(record: RecordedEvent[Any], sales: Counter[str]) -> None:
    """Count an event in the view."""
    sales[type(record.data).__name__] += 1


def thank(record: RecordedEvent[Paid], thanked: list[str]) -> None:
    """Thank a customer."""
    thanked.append(record.data.order)


async def happened(journal: Journal) -> AsyncIterator[RecordedEvent[Any]]:
    """Yield all events of customers."""
    async for record in journal.records(types=(Ordered, Paid), event_type=Ordered | Paid):
        yield record
