"""Short queries: with `take`, and from a thread."""

import asyncio
from functools import partial

from benchmarks.interfaces.measuring import Comparison, expect
from benchmarks.interfaces.values import (
    Order,
    new_order,
)
from calliope import Journal
from calliope.synchronous import SyncJournal


async def taking(new_event, wanted_count, scene, *, newest):
    journal = await scene.stack.enter_async_context(Journal.open(scene.folder / "shop.db"))
    event_type, events = type(new_event(0)), list(map(new_event, range(scene.count(2000, 10 * wanted_count))))
    stream = journal.event_stream("orders", event_type)
    await asyncio.gather(*map(stream.persist, events))
    newest_records, records = (
        partial(each, event_type=event_type) for each in (journal.newest_records, journal.records)
    )

    async def side(source_at, order, watch):
        events.append(new_event(len(events)))
        await stream.persist(events[-1])
        places = [len(events) - wanted_count - 11 * number for number in range(scene.count(150, 2))]
        with watch(len(places)):
            found = [await source_at(after).run_collect() for after in places]
        wanted = [events[after : after + wanted_count][::order] for after in places]
        expect([[record.data for record in some] for some in found], wanted, "the events")

    if newest:
        call = partial(side, lambda after: newest_records(until=after + wanted_count).take(wanted_count), -1)
        return call, partial(side, lambda after: records(after, until=after + wanted_count), 1)
    call = partial(side, lambda after: stream.records(after).take(wanted_count), 1)
    return call, partial(side, lambda after: stream.records(after, until=after + wanted_count), 1)


async def synchronous_query(method, length, scene):
    """As in a web request: a thread makes a handle, and reads a short stream."""
    awaited = await scene.stack.enter_async_context(Journal.open(scene.folder / "shop.db"))
    blocking = scene.stack.enter_context(SyncJournal.open(scene.folder / "shop.db"))
    streams = {
        f"order-{number}": [new_order(number + each) for each in range(length)]
        for number in range(scene.count(200, 10))
    }
    await asyncio.gather(*(awaited.event_stream(name, Order).persist(events) for name, events in streams.items()))

    def source(journal, name):
        return getattr(journal.event_stream(name, Order), method)()

    async def in_thread():
        return await asyncio.to_thread(lambda: [list(source(blocking, name)) for name in streams])

    async def with_await():
        return [await source(awaited, name).run_collect() for name in streams]

    async def side(read, watch):
        streams["order-7"].append(new_order(0))
        await awaited.event_stream("order-7", Order).persist(new_order(0))
        with watch(len(streams)):
            found = await read()
        expect([[getattr(each, "data", each) for each in some] for some in found], [*streams.values()], "the events")

    return partial(side, in_thread), partial(side, with_await)


UNTIL = "records(until=…)"

COMPARISONS = [
    Comparison("take_first", "take(10) of a long stream", UNTIL, 1.3, partial(taking, new_order, 10, newest=False)),
    Comparison("take_newest", "take(10) of newest_records", UNTIL, 1.3, partial(taking, new_order, 10, newest=True)),
    Comparison(
        "sync_query",
        "A query of five events with a SyncJournal",
        "with await",
        2.6,
        partial(synchronous_query, "query", 5),
    ),
]
