"""Loading a replicated aggregate that has no snapshot."""

from functools import partial, reduce
from itertools import count

from benchmarks.interfaces.measuring import Comparison, expect
from benchmarks.interfaces.values import (
    Order,
    new_order,
)
from calliope import Journal
from calliope.domain import Decider, Repository, first_stands


def booked(state, order):
    return state[0] + 1, (state[1] * 31 + order.cents) % 1_000_003  # it depends on the order


BOOK = Decider((0, 0), lambda orders, _: orders, booked)


async def cold_load(command_count, command_size, conflict_every, scene):
    """Two sites take turns. Now and then both decide the same at once, and only one of these changes counts."""
    journal = await scene.stack.enter_async_context(Journal.open(scene.folder / "shop.db"))
    handle = partial(journal.replicated_event_stream, "book", Order)
    sites = [handle(replica_id=name, follows="observed") for name in ("north", "south")]
    counting, marks = [], count()

    async def add(commands, *, conflicts):
        changes = [[new_order(len(counting) + each) for each in range(command_size)] for _ in range(commands)]
        for site in sites:
            site.observe(await site.version())
        writes = [(sites[len(counting) // 7 % 2], change) for change in changes]
        for site, change in [(site, changes[0]) for site in sites] if conflicts else writes:
            await site.persist(change, metadata={"execution_id": f"execution-{next(marks)}"})
        counting.extend(order for change in changes for order in change)

    for _ in range(scene.count(command_count // conflict_every)):
        await add(conflict_every - 1, conflicts=False)
        await add(1, conflicts=True)

    async def call(watch):
        await add(1, conflicts=False)
        with watch(len(counting)):
            loaded = await Repository(journal, BOOK, Order, replica_id="north", conflict_policy=first_stands).load(
                "book"
            )
        expect(loaded.state, reduce(booked, counting, (0, 0)), "the state")

    async def floor(watch):
        with watch(len(counting)):
            state = reduce(
                booked, [each.data for each in await handle(replica_id="north").records().run_collect()], (0, 0)
            )
        expect(state[0], await sites[0].sequence_number(), "the number of events")

    return call, floor


COMPARISONS = [
    Comparison(
        "aggregate_cold_load",
        "Loading a replicated aggregate, for each event",
        "records() and a fold",
        3.1,
        partial(cold_load, 3000, 1, 100),
    ),
]
