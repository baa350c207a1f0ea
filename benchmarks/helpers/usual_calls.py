"""`python -m benchmarks.helpers.usual_calls FOLDER`: measures calls when it is asked to.

It prints the names of its calls as JSON, then answers each line `[NAME, COUNT]` with the CPU microseconds of one call.
It measures the Calliope in the current directory, so it uses only what the last release has too.
"""

import asyncio
import gc
import json
import sys
import time
from collections import Counter
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from benchmarks.helpers.main_calls import Call, main_calls, one_by_one
from benchmarks.helpers.ordering import ItemAdded, add_up
from benchmarks.helpers.orders import FORMS, LINES, DataclassOrder, decide, evolve, line
from calliope import Journal, Query
from calliope.domain import AtLeastOnce, Decider, JournalOffsets, Projection, Receptor, Repository, Send
from crdts import LWWMap, PNCounter
from replication import Node

SETTLING_SECONDS = 3
"""The background work that follows the start must not count as the cost of the first call."""


async def _calls_of_streams(memory: Journal) -> dict[str, Call]:
    stream, long = (memory.event_stream(name, ItemAdded) for name in "ab")
    await long.persist(list(map(line, range(1_000))))

    async def append(number: int) -> None:
        seen = await memory.read(Query(tags=f"seat:{number}", types=ItemAdded), event_type=ItemAdded)
        await stream.persist(line(number), tags=f"seat:{number}", unless=seen.changed)

    return {
        "persist": lambda number: stream.persist(line(number)),
        "replay 1,000 events": lambda _: long.query().run_fold(0, add_up),
        "read, and append on a condition": append,
    }


async def _calls_of_aggregates(journal: Journal) -> dict[str, Call]:
    async def execute(orders: Repository, stream_id: str, number: int) -> None:
        await orders.execute(stream_id, line(number))

    async def load(_: int) -> object:
        return (await uncached.load("stored")).state

    await journal.event_stream("stored", ItemAdded).persist(list(map(line, range(50))))
    uncached = Repository(journal, Decider(DataclassOrder(), decide, evolve), ItemAdded, cached_aggregates_max=0)
    deciders = {f"{LINES} lines in a {name}": Decider(form(), decide, evolve) for name, form in FORMS.items()}
    frozen = tuple(map(line, range(1_000)))
    deciders["1,000 frozen lines"] = Decider(frozen, lambda new, _: new, lambda lines, new: (*lines[1:], new))
    calls = {f"command, {n}": partial(execute, Repository(journal, each, ItemAdded), n) for n, each in deciders.items()}
    return calls | {"load 50 events": load}


def _calls_of_keys(node: Node) -> dict[str, Call]:
    update = node.replicator.update
    return {
        "update a counter": lambda _: update("counter", PNCounter, PNCounter.increment),
        "update a map": lambda number: update("map", LWWMap, lambda fields: fields.assign(f"{number % 20}", number)),
    }


async def _calls_of_followers(folder: Path, stack: AsyncExitStack) -> dict[str, Call]:
    """Each call persists a replicated event, and waits for its effect at the follower's home."""
    journal = (await stack.enter_async_context(Node.open(folder / "home.db", replica_id="a"))).journal
    effects = asyncio.Queue[object]()

    async def send(*_: object, command_id: str = "") -> None:
        effects.put_nowait(command_id)

    async def cause(stream_id: str, number: int) -> object:
        await journal.replicated_event_stream(stream_id, ItemAdded, replica_id="a", follows="journal").persist(
            line(number)
        )
        return await effects.get()

    mails = Projection("mails", journal, AtLeastOnce(None, JournalOffsets(journal)), prefix="mailed", home="a")
    mails.on(ItemAdded)(send)
    bills = Receptor(
        journal,
        "bills",
        lambda record: Send(record.data, to="bill"),
        events=ItemAdded,
        commands=ItemAdded,
        deliver=send,
        prefix="billed",
        home="a",
    )
    await stack.enter_async_context(mails.running())
    await stack.enter_async_context(bills.running())
    return {
        "a mail at its home": partial(cause, "mailed"),
        "a receptor's command at its home": partial(cause, "billed"),
    }


async def _main(folder: Path) -> None:
    async with (
        Journal.open("memory://") as memory,
        Node.open("memory://", replica_id="a") as node,
        AsyncExitStack() as stack,
    ):
        calls = await _calls_of_streams(memory) | await _calls_of_aggregates(memory) | _calls_of_keys(node)
        batches = {f"{name}, in memory": one_by_one(call) for name, call in calls.items()}
        batches |= await main_calls(folder, stack)
        batches |= {name: one_by_one(call) for name, call in (await _calls_of_followers(folder, stack)).items()}
        await asyncio.sleep(SETTLING_SECONDS)
        gc.freeze()  # one full collection of all modules would outweigh a turn
        print(json.dumps(list(batches)), flush=True)
        done: Counter[str] = Counter()
        while asked := await asyncio.to_thread(sys.stdin.readline):
            name, count = json.loads(asked)
            began = time.process_time()
            await batches[name](range(done[name], done[name] + count))
            print((time.process_time() - began) / count * 1e6, flush=True)
            done[name] += count


if __name__ == "__main__":
    asyncio.run(_main(Path(sys.argv[1])))
