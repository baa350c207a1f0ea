"""Stories in which `size` tasks wait for other things, and must not make a call more expensive."""

import asyncio

from tests.growth.parts import DAY, LONG, Added, Item, Rare, adding, counting, drain, edit, fill, items, projection
from tests.unit.replication.keys.copies import Copy


async def live_queries(source, bench, size):
    journal = await bench.enter(bench.journal())
    calls = {"persist": adding(journal), "persist for one of them": adding(journal, "user/7/", "user:7")}
    await bench.beside(lambda number: drain(source(journal, number)), size, **calls)


async def key_waiters(wait, bench, size):
    node = await bench.enter(bench.node())
    await fill(counting(node, "user/{}/cart"), size)
    await node.replicator.checkpoint()
    calls = {"update": counting(node), "update for one of them": counting(node, "user/7/cart")}
    await bench.beside(lambda number: wait(node.replicator, number), size, **calls)


async def sync_callers(bench, size):
    node = await bench.enter(bench.node())
    await bench.beside(lambda _: node.sync(LONG), size, update=counting(node))


async def record_watches(bench, size):
    records, busy = await items(bench)
    other = await records.collection("other", Item)
    await busy.insert(Item("busy"), id="busy")

    async def edit_and_index(_number):
        await edit(busy, "busy")
        await busy.find("id = 'busy'")

    await bench.beside(lambda number: drain(other.watch("id = :id", id=str(number))), size, edit=edit_and_index)


async def projections(bench, size):
    journal = await bench.enter(bench.journal())
    await bench.beside(lambda number: projection(journal, f"p{number}", Rare).run(), size, persist=adding(journal))


async def view_waiters(bench, size):
    journal, gate = await bench.enter(bench.journal()), asyncio.Event()

    async def held_up(_record, _view):
        await gate.wait()

    view = projection(journal, "slow", Rare, held_up)
    await bench.enter(view.running())
    bench.at_end(gate.set)
    reply = await journal.event_stream("rare", Rare).persist(Rare(0))
    await bench.beside(lambda _: view.wait_for(reply.position), size, persist=adding(journal))


async def feeds_of_another_process(source, bench, size):
    journal, other = await bench.enter(bench.journal()), await bench.enter(bench.journal())

    async def persist(number):
        reply = await adding(other)(number)
        await journal.live_records(reply.position - 1, tags="busy", event_type=Added).run_first()

    await bench.beside(lambda number: drain(source(journal, number)), size, persist=persist)


async def mirrors(bench, size):
    node = await bench.enter(bench.node())
    calls = {"update": counting(node), "expire": lambda _: node.replicator.expire("busy", DAY)}
    await bench.beside(lambda number: node.replicator.mirror(f"user/{number}/", Copy()).run(), size, **calls)
