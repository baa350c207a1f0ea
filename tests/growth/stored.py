"""Stories in which `size` other things are stored, which must not make a call more expensive."""

import asyncio
from datetime import UTC, datetime, timedelta
from itertools import count, islice
from unittest.mock import patch

from calliope.domain import (
    Complete,
    JobSucceeded,
    Once,
    ParkedEvents,
    Scheduler,
    SetDeadline,
    Timers,
)
from crdts import GCounter
from replication.keys.expiry_times import register_of
from tests.growth.bench import FLOORS, Cost, quiet
from tests.growth.parts import (
    DAY,
    Added,
    Missed,
    adding,
    counting,
    fill,
    listed,
    rested,
    saga,
)
from tests.unit.replication.keys.copies import Copy


async def stored_streams(bench, size):
    def opened():
        return bench.enter(bench.journal())

    def save(number):
        return journal.snapshots.save_snapshot(f"s/{number}/", 1, sequence_number=1, keep=1)

    journal = await opened()
    await fill(lambda number: adding(journal, f"s/{number}/")(1), size)
    await fill(save, size)
    journal = await bench.restarted(opened, lambda journal: adding(journal)(0))
    await bench.each("persist", lambda number: adding(journal, f"new{number}")(1))
    await bench.each("query", lambda number: listed(journal.event_stream(f"s/{number}/", Added).query()))
    await bench.each("streams(prefix)", lambda number: listed(journal.streams(f"s/{size - 1 - number}/")))
    await bench.each("save_snapshot", save)
    newest = await journal.newest_records().run_first()
    await bench.each("bookmark", lambda _: journal.bookmark(newest))
    bookmark = await journal.bookmark(newest)
    await bench.each("records(bookmark)", lambda _: listed(journal.records(bookmark)))
    await bench.each("load_snapshot", lambda number: journal.snapshots.load_snapshot(f"s/{number}/", int))
    await bench.idle()


async def stored_keys(kind, bench, size):
    def opened():
        return bench.enter(bench.node())

    async def store(number):
        key, keys = f"k/{number}/", node.replicator
        await keys.update(key, GCounter, GCounter.increment, request_id=f"r{number}" if kind == "ids" else None)
        if kind == "expiring":
            await keys.expire(key, DAY)
        if kind == "deleted":
            await keys.delete(key)

    async def expire_one(number):
        await counting(node, "short/{}")(number)
        await node.replicator.expire(f"short/{number}", timedelta(seconds=0.05))
        await asyncio.sleep(0.2)

    node = await opened()
    await fill(store, size)
    await rested(node)
    await bench.each("store one more", lambda number: store(size + number))
    await rested(node)
    node = await bench.restarted(opened, lambda node: counting(node)(0))
    await fill(store if kind != "ids" else lambda number: store(2 * size + number), 600)  # loads the hidden keys
    with patch("replication.keys.stored_keys.REST_SECONDS", 0):  # a pause in the scan of the keys looks like its end
        await rested(node)
    await bench.each("get", lambda number: node.replicator.get(f"k/{number}/", GCounter))
    await bench.each("keys(prefix)", lambda number: listed(node.replicator.keys(f"k/{size - 1 - number}/")))
    if kind == "expiring":
        await bench.each("a key expires", expire_one, 10)
        await rested(node)
    await bench.idle()


async def unsaved_keys(bench, size):
    """The keys were changed a moment ago, so no checkpoint has stored them yet."""
    node = await bench.enter(bench.node())
    await fill(counting(node, "k/{}/"), size)
    await bench.each("keys(prefix)", lambda number: listed(node.replicator.keys(f"k/{number}/")))


async def expiry_times(bench, size):
    """`size` keys have their times in one register. So it is as large as among 256 times as many keys."""

    def visit(key, **options):
        return keys.update(key, GCounter, GCounter.increment, **options)

    keys = (node := await bench.enter(bench.node())).replicator
    candidates = map("session/{}".format, count())
    sessions = list(islice((key for key in candidates if register_of(key) == register_of("session/0")), size))
    await fill(lambda number: keys.expire(sessions[number], DAY), size)
    await rested(node)
    await bench.each("expire", lambda number: keys.expire(sessions[number % size], DAY))
    await bench.each("update with a time", lambda number: visit(sessions[number % size], expires_after=DAY))
    await bench.each("expiry", lambda number: keys.expiry(sessions[number % size]))
    await bench.enter(keys.mirror("session/", Copy()))
    await bench.each("expire beside a mirror", lambda number: keys.expire(sessions[number % size], DAY))


async def stored_timers(bench, size):
    async def opened():
        timers = Timers(await bench.enter(bench.journal()), "timers")
        await bench.enter(timers.running())
        return timers

    async def fire(timers, number):
        await timers.set(f"now{number}", after=timedelta(0))
        while await timers.due(f"now{number}"):  # noqa: ASYNC110 - reading `fired` would add its own cost
            await asyncio.sleep(0.02)

    async def fire_after_start(timers):
        """Do not poll: the polls would count as reads of the start, and their number depends on its duration."""
        await timers.set("nowstart", after=timedelta(0))
        await timers.fired(head).run_first()

    timers = await opened()
    await fill(lambda number: timers.set(f"t{number}", after=DAY), size)
    await fire(timers, "first")
    head = (await timers.fired().run_first()).position
    timers = await bench.restarted(opened, fire_after_start)
    count_reads_of_start(bench)
    await bench.each("set and fire", lambda number: fire(timers, number))
    await bench.idle()


async def stored_jobs(bench, size):
    async def opened():
        journal = await bench.enter(bench.journal())
        scheduler = Scheduler(journal, "jobs", {"nothing": lambda _: None})
        await bench.enter(scheduler.running())
        return journal, scheduler

    async def run(parts, number):
        journal, scheduler = parts
        head = await journal.head()
        await scheduler.schedule(f"now{number}", "nothing", Once(datetime.now(UTC)))
        await journal.live_records(head, types=JobSucceeded).run_first()

    parts = await opened()
    await fill(lambda number: parts[1].schedule(f"j{number}", "nothing", Once(datetime.now(UTC) + DAY)), size)
    await run(parts, "first")
    parts = await bench.restarted(opened, lambda parts: run(parts, "start"))
    count_reads_of_start(bench)
    await bench.each("schedule and run", lambda number: run(parts, number))
    await bench.idle()


def count_reads_of_start(bench):
    """A start must see all that is pending, but in pages, and not with a read for each."""
    reads = sum(calls for name, calls in bench.costs["start"].functions.items() if "ReadLane.submit" in name)
    assert reads, "the reads were not counted"
    bench.costs["reads of a start"] = Cost({"calls": max(reads, FLOORS["calls"])})


async def stored_sagas(is_parked, bench, size):
    seen = asyncio.Queue()

    def react(_state, event):
        seen.put_nowait(event)
        if event.number < 0:
            return [Complete()]
        if is_parked:
            raise ValueError("this event is parked")
        return [SetDeadline("late", Missed(event.number), after=DAY)]

    async def opened():
        journal = await bench.enter(bench.journal())
        await bench.enter(saga(journal, react).running())
        return journal

    async def handled(journal, number):
        await adding(journal)(number)
        while (await seen.get()).number != number:
            pass

    journal = await opened()
    await journal.event_stream("all", Added).persist([Added(number) for number in range(size)])
    for _ in range(size):
        await seen.get()
    await quiet()
    journal = await bench.restarted(opened, lambda journal: handled(journal, -1))
    await bench.each("an event", lambda number: handled(journal, -2 - number))
    await bench.each("one more of them", lambda number: handled(journal, size + number))
    if is_parked:
        parked, events = await ParkedEvents(journal).all(), ParkedEvents(journal)
        await bench.each("retry", lambda number: events.retry(parked[number]), 5)
        await bench.crowd("skip, all at once", lambda number: events.skip(parked[number]), size)
    await bench.idle()


async def prefixes(bench, size):
    """Lists a prefix with as many ids before it as after it."""
    node = await bench.enter(bench.node())
    await fill(lambda number: adding(node.journal, f"{'az'[number % 2]}/{number}")(1), size)
    await fill(lambda number: counting(node, "az"[number % 2] + "/{}")(number), size)
    await adding(node.journal, "middle/1")(1)
    await counting(node, "middle/1")(0)
    await node.replicator.checkpoint()
    await bench.each("streams(prefix)", lambda _: listed(node.journal.streams("middle/")))
    await bench.each("keys(prefix)", lambda _: listed(node.replicator.keys("middle/")))
