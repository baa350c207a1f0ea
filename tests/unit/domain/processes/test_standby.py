"""Of several workers of a saga, one records the reactions. The others step in when it is gone or slow."""

import asyncio
import time
from dataclasses import dataclass

import pytest

from calliope.domain import Process, ProcessManager, Send
from calliope.domain.reacting.crew import STEP_SECONDS
from tests.unit.domain.fleet import with_fleet, worker_name


@dataclass(frozen=True)
class Ordered:
    order: str
    at: float


@dataclass(frozen=True)
class GiftOrdered:
    order: str
    at: float


class Billing:
    """Eight workers that bill each order. `billed` has the worker and the delay of each bill."""

    def __init__(self, fleet, seconds: float = 0, **options) -> None:
        self.fleet, self.billed, self.errors = fleet, [], {}

        async def deliver(to, command, *, command_id):
            if worker_name.get() in self.errors:
                raise self.errors[worker_name.get()]
            self.billed.append((worker_name.get(), time.time() - command.at))
            await asyncio.sleep(seconds)

        self.options = options | {"events": Ordered, "commands": Ordered, "deliver": deliver}
        self.start(*range(8))

    def start(self, *names: object, **changed) -> None:
        process = Process(None, lambda record: record.data.order, lambda _, event: Send(event, to="bills"))
        options = self.options | changed
        self.fleet.start(lambda journal: ProcessManager(journal, "bills", process, **options).run(), *names)

    async def order(self, *orders: str, pause: float = 3, kind: type = Ordered, stream: str = "shop") -> None:
        async with self.fleet.journal() as journal:
            for order in orders:
                await journal.event_stream(stream, kind).persist(kind(order, time.time()))
                await asyncio.sleep(pause)


@pytest.mark.parametrize("orders", ["abcde", "aaaaa"], ids=["new processes", "one process"])
@with_fleet
async def test_an_event_costs_eight_workers_the_writes_that_it_costs_one(fleet, orders):
    await (billing := Billing(fleet)).order("a", "a")
    before = fleet.appends
    await billing.order(*orders)

    assert fleet.appends - before == 3 * len(orders)  # the event, the reaction and the answer
    assert max(delay for _, delay in billing.billed[2:]) < 0.1


@pytest.mark.parametrize("end", ["freeze", "stop"])
@with_fleet
async def test_only_the_first_event_after_the_loss_of_the_winner_is_late(fleet, end):
    await (billing := Billing(fleet)).order("a", "b")
    winner = billing.billed[-1][0]
    fleet.frozen.add(winner) if end == "freeze" else fleet.workers[winner].cancel()
    await billing.order("c", "d", "e")

    first, *later = [delay for _, delay in billing.billed[2:]]
    assert (len(later), first < STEP_SECONDS + 0.1, max(later) < 0.1) == (2, True, True)


@with_fleet
async def test_the_waits_do_not_add_up_if_a_prefix_leaves_few_events_of_each_page(fleet):
    await (billing := Billing(fleet, prefix="shop")).order("a", "b")
    async with fleet.journal() as journal:
        for number in range(10):
            await journal.event_stream("archive", Ordered).persist([Ordered("old", 0)] * 255)
            await billing.order(str(number), pause=0.05)
    fleet.frozen.add(billing.billed[-1][0])
    await billing.order("last", pause=30)

    assert len(billing.billed) == 13
    assert billing.billed[-1][1] < 2 * STEP_SECONDS + 0.1


@pytest.mark.parametrize(
    ("changed", "event"),
    [
        ({"events": Ordered | GiftOrdered, "commands": Ordered | GiftOrdered}, {"kind": GiftOrdered}),
        ({"prefix": "s"}, {"stream": "store"}),
    ],
    ids=["a new class", "a wider prefix"],
)
@with_fleet
async def test_a_new_worker_receives_the_event_that_an_old_winner_passes_over(fleet, changed, event):
    (billing := Billing(fleet, prefix="shop")).start("new", **changed)
    await asyncio.sleep(1)
    fleet.cut_off.add("new")  # so that it loses the first race
    await billing.order("a")
    fleet.cut_off.clear()
    await asyncio.sleep(3)
    await billing.order("b", pause=0.1, **event)
    await billing.order("b", pause=30)

    assert len(billing.billed) == 3


@with_fleet
async def test_slow_deliveries_spread_over_the_workers(fleet):
    await (billing := Billing(fleet, seconds=5, parallelism=4)).order(*map(str, range(100)), pause=0.3)
    await asyncio.sleep(200)

    assert len(billing.billed) == 100
    assert len({worker for worker, _ in billing.billed}) >= 4
    assert max(delay for _, delay in billing.billed) < 45  # a lone worker would begin the last one after 90 seconds


@pytest.mark.parametrize("error", [ConnectionRefusedError, KeyError], ids=["it waits", "it parks"])
@with_fleet
async def test_a_winner_whose_deliveries_fail_does_not_get_all_commands(fleet, error):
    await (billing := Billing(fleet, attempts=1)).order("a", "b")
    billing.errors[billing.billed[-1][0]] = error
    await billing.order(*map(str, range(20)))

    assert billing.billed[2:]  # the races decide how many, and this fleet favours the last winner
