"""Stories with `size` concurrent callers, each of which must cost as much as in a small crowd."""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime

from calliope import ExpectedVersionError
from calliope.domain import (
    Rejection,
    Repository,
    Timers,
)
from crdts import GCounter
from tests.growth.bench import quiet
from tests.growth.parts import (
    DAY,
    LONG,
    SUM,
    Added,
    Item,
    adding,
    counting,
    drain,
    edit,
    items,
    pair,
    projection,
)


async def persisting_crowd(bench, size):
    journal = await bench.enter(bench.journal())

    def persist(stream_id, **options):
        return journal.event_stream(stream_id, Added).persist(Added(1), **options)

    async def race(_number):
        with suppress(ExpectedVersionError):
            await persist("contested", expected_version=0)

    await persist("first")
    await bench.crowd("expected_version", lambda number: persist(f"s{number}", expected_version=0), size)
    await bench.crowd("expected_version, one stream", race, size)
    await bench.crowd("event_id", lambda number: persist(f"s{number}", event_id=f"e{number}"), size)
    await bench.crowd("event_id, one stream", lambda number: persist("one", event_id=f"f{number}"), size)
    await bench.crowd("event_id, repeated", lambda number: persist("one", event_id=f"f{number}"), size)
    snapshots = journal.snapshots
    await bench.crowd("save_snapshot", lambda number: snapshots.save_snapshot(f"s{number}", 1, sequence_number=1), size)
    await bench.crowd("load_snapshot", lambda number: snapshots.load_snapshot(f"s{number}", int), size)


async def command_crowd(bench, size):
    journal = await bench.enter(bench.journal())
    sums = Repository(journal, SUM, Added, conflict_retries=size)
    await sums.execute("first", 1, command_id="first")
    await bench.crowd("many aggregates", lambda number: sums.execute(f"a{number}", 1), size)
    await bench.crowd("one aggregate", lambda _: sums.execute("one", 1), size)
    await bench.crowd("one, command ids", lambda number: sums.execute("two", 1, command_id=f"c{number}"), size)
    await bench.crowd("one, repeated ids", lambda number: sums.execute("two", 1, command_id=f"c{number}"), size)

    def some_repeated(number):  # every 25th caller repeats an earlier command
        return sums.execute("two", 1, command_id=f"{'d' if (number + 1) % 25 else 'c'}{number}")

    async def refused(_number):
        with suppress(Rejection):
            await sums.execute("one", -1)

    await bench.crowd("one, 4 % repeated ids", some_repeated, size)
    await bench.crowd("one, all rejected", refused, size)
    workers = sums, Repository(await bench.enter(bench.journal()), SUM, Added, conflict_retries=size)
    await bench.crowd("one, two workers", lambda number: workers[number % 2].execute("one", 1), size)
    cold = Repository(journal, SUM, Added)
    await bench.crowd("load, one aggregate", lambda _: cold.load("one"), size)


async def reading_crowd(bench, size):
    journal = await bench.enter(bench.journal())
    view = projection(journal, "sums", Added)
    await bench.enter(view.running())

    async def write_and_wait(number):
        await view.wait_for((await adding(journal, f"w{number}")(1)).position)

    await write_and_wait("first")
    await quiet()
    await bench.crowd("persist and wait_for", write_and_wait, size)


async def key_crowd(bench, size):
    keys = (node := await bench.enter(bench.node())).replicator

    def once(key, number):
        return keys.update(key, GCounter, GCounter.increment, request_id=f"r{number}", timeout=LONG)

    def visit(key):
        return keys.update(key, GCounter, GCounter.increment, expires_after=DAY)

    await once("first", 0)
    await bench.crowd("update", counting(node, "k{}"), size)
    await bench.crowd("get", lambda number: keys.get(f"k{number}", GCounter), size)
    await bench.crowd("request ids", lambda number: once(f"k{number}", number), size)
    await bench.crowd("request ids, one key", lambda number: once("one", number), size)
    await bench.crowd("expire", lambda number: keys.expire(f"k{number}", DAY), size)
    await bench.crowd("with a time", lambda number: visit(f"k{number}"), size)
    await bench.crowd("with a time, one key", lambda _: visit("one"), size)
    await bench.crowd("delete", lambda number: keys.delete(f"k{number}"), size)


async def syncing_crowd(bench, size):
    _, first, second = await pair(bench)

    async def write_and_sync(number):
        await counting(second, "s{}")(number)
        await second.sync(LONG)

    async def write_and_read_elsewhere(number):
        await first.replicator.wait_until_version(await counting(second, "v{}")(number))

    await bench.crowd("update and sync", write_and_sync, size)
    await bench.crowd("wait_until_version", write_and_read_elsewhere, size)


async def record_crowd(bench, size):
    records, collection = await items(bench)

    async def transact(number):
        async with records.transaction(timeout=LONG) as transaction:
            await transaction.insert(collection, Item("new"), id=f"t{number}")

    await collection.insert(Item("one"), id="one")
    await bench.crowd("insert", lambda number: collection.insert(Item("a"), id=f"i{number}"), size)
    await bench.crowd("edit", lambda number: edit(collection, f"i{number}"), size)
    await bench.crowd("edit, one record", lambda _: edit(collection, "one"), size)
    await bench.crowd("transaction", transact, size)
    await collection.find(limit=1)
    await bench.crowd("find", lambda number: collection.find("id = :id", id=f"i{number}"), size)


async def timer_crowd(bench, size):
    timers = Timers(await bench.enter(bench.journal()), "timers")
    due = datetime.now(UTC)
    await bench.crowd("set", lambda number: timers.set(f"t{number}", at=due), size)
    with bench.counting("fire", size):
        async with timers.running():
            await drain(timers.fired().take(size))


async def feed_crowd(bench, size):
    """Each of the feeds gets one event, and the events share their commits."""
    journal = await bench.enter(bench.journal())
    feeds = [asyncio.ensure_future(journal.live_records(tags=f"user:{number}").run_first()) for number in range(size)]
    bench.tasks = feeds
    await quiet()

    async def write_and_receive(number):
        await adding(journal, f"user/{number}/", f"user:{number}")(1)
        await feeds[number]

    await bench.crowd("persist and receive", write_and_receive, size)


async def quorum_crowd(bench, size):
    network, _, node = await pair(bench)
    await bench.enter(bench.node("c", network, ["a", "b"]))
    await counting(node, replicas=3, timeout=LONG)(0)
    majority = {"replicas": "majority", "timeout": LONG}

    def fetch_and_update(_number):
        return node.replicator.update("busy", GCounter, lambda counter: counter.increment(2), **majority)

    async def persist_until_held(number):
        await node.journal.replicated_event_stream(f"s{number}", Added, replica_id="b", follows="observed").persist(
            Added(1)
        )
        await node.wait_until_held(2, timeout=LONG)

    await bench.crowd("update, one key", counting(node, **majority), size)
    await bench.crowd("update, many keys", counting(node, "k{}", **majority), size)
    await bench.crowd("update that fetches, one key", fetch_and_update, size)
    await bench.crowd("get", lambda number: node.replicator.get(f"k{number}", GCounter, **majority), size)
    await bench.crowd("persist and wait_until_held", persist_until_held, size)
