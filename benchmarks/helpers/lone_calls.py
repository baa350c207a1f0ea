"""`python -P lone_calls.py URL`: makes the calls of `benchmarks.lone_speed` when it is asked to.

It answers each line with the name of a load. It measures the Calliope in `PYTHONPATH`, so it imports nothing from this
folder, and uses only what the last release has too.
"""

import asyncio
import json
import sys
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import cycle
from typing import NamedTuple
from urllib.parse import urlsplit
from uuid import uuid4

from calliope import EventStream, Journal
from calliope.domain import Decider, InMemory, Projection, Repository, WorkflowRun, Workflows

type Calls = Mapping[str, Callable[[], Awaitable[object]]]


class Load(NamedTuple):
    """How many calls a run has, and how many commits a call needs."""

    calls: int
    commits: int = 1


PROJECTED = "persist, two writers and a projection"
WORKFLOW = "a workflow of three steps"
ON_SQLITE = "persist on SQLite"

LOADS = {
    "persist": Load(60),
    "persist, a reader waits": Load(50),
    "persist, new stream": Load(30),
    "persist, new and old streams in turn": Load(24),
    "persist, two writers in turn": Load(24),
    "persist, two writers on one stream": Load(24),
    PROJECTED: Load(24),
    "command with an id": Load(40),
    "command, new aggregate": Load(24),
    "command, two writers in turn": Load(24),
    WORKFLOW: Load(10, commits=4),
    ON_SQLITE: Load(80),
}

DATABASES = ("", "_followed", "_shared", "_projected")
"""What follows the database's name for each journal. A commit wakes all sessions of its database that listen."""

OLD_STREAMS = 2_000
"""They exist, but the writer has not seen them. Each is written once, unless a run has over 160 rounds."""

ANSWER = "= "
"""Begins each answer. Other libraries print too."""


@dataclass(frozen=True)
class Added:
    sku: str
    quantity: int


ADDED = Added("sku-1", 2)


async def _add_one(number: int) -> int:
    return number + 1


async def _three_steps(run: WorkflowRun) -> int:
    return await run.step(_add_one, await run.step(_add_one, await run.step(_add_one, 0)))


def _beside(url: str, suffix: str) -> str:
    parts = urlsplit(url)
    return parts._replace(path=parts.path + suffix).geturl()


def _stream(journal: Journal, stream_id: str = "") -> EventStream[Added]:
    return journal.event_stream(stream_id or str(uuid4()), Added)


def _repository(journal: Journal) -> Repository:
    return Repository(journal, Decider(0, lambda command, _: command, lambda total, each: total + each.quantity), Added)


async def _calls_of_one_writer(url: str, stack: AsyncExitStack) -> Calls:
    async with Journal.open(url) as earlier:
        await asyncio.gather(*[_stream(earlier, f"old-{number}").persist(ADDED) for number in range(OLD_STREAMS)])
    places = url, _beside(url, "_followed"), f"{uuid4()}.db"
    plain, followed, file = [await stack.enter_async_context(Journal.open(place)) for place in places]
    workflows, orders = Workflows(followed, "speed", {"three": _three_steps}), _repository(plain)
    await stack.enter_async_context(workflows.running())
    one, awaited, local = (_stream(journal) for journal in (plain, followed, file))
    new_and_old = cycle([name for number in range(OLD_STREAMS) for name in ("", f"old-{number}")])
    return {
        "persist": lambda: one.persist(ADDED),
        "persist, a reader waits": lambda: awaited.persist(ADDED),
        "persist, new stream": lambda: _stream(plain).persist(ADDED),
        "persist, new and old streams in turn": lambda: _stream(plain, next(new_and_old)).persist(ADDED),
        "command with an id": lambda: orders.execute("order", ADDED, command_id=uuid4()),
        "command, new aggregate": lambda: orders.execute(str(uuid4()), ADDED),
        WORKFLOW: lambda: workflows.execute(str(uuid4()), _three_steps),
        ON_SQLITE: lambda: local.persist(ADDED),
    }


async def _calls_of_two_writers(url: str, stack: AsyncExitStack) -> Calls:
    shared = [await stack.enter_async_context(Journal.open(_beside(url, "_shared"))) for _ in range(2)]
    projected = [await stack.enter_async_context(Journal.open(_beside(url, "_projected"))) for _ in range(2)]
    projection = Projection[list[int]]("quantities", projected[0], InMemory(list))
    projection.on(Added)(lambda record, view: view.append(record.data.quantity))
    await stack.enter_async_context(projection.running())
    own, common = cycle(map(_stream, shared)), cycle([_stream(journal, "common") for journal in shared])
    followed, turns = cycle(map(_stream, projected)), cycle(range(LOADS[PROJECTED].calls))
    aggregates = cycle([(_repository(journal), str(uuid4())) for journal in shared])

    async def persist_beside_the_projection() -> None:
        reply = await next(followed).persist(ADDED)
        if next(turns) == LOADS[PROJECTED].calls - 1:  # its work belongs to this run
            await projection.wait_for(reply.position)

    async def execute() -> None:
        repository, stream_id = next(aggregates)
        await repository.execute(stream_id, ADDED)

    return {
        "persist, two writers in turn": lambda: next(own).persist(ADDED),
        "persist, two writers on one stream": lambda: next(common).persist(ADDED),
        PROJECTED: persist_beside_the_projection,
        "command, two writers in turn": execute,
    }


async def serve(calls: Calls) -> None:
    """Answer each load on the standard input with the seconds that one call takes, and its seconds of CPU time."""
    print(f"{ANSWER}{json.dumps(list(calls))}", flush=True)
    while load := (await asyncio.to_thread(sys.stdin.readline)).strip():
        began, cpu_began, count = time.perf_counter(), time.process_time(), LOADS[load].calls
        for _ in range(count):
            await calls[load]()
        seconds = time.perf_counter() - began
        await asyncio.sleep(0.005)  # work that follows the result counts as CPU time
        print(f"{ANSWER}{json.dumps([seconds / count, (time.process_time() - cpu_began) / count])}", flush=True)


async def _main(url: str) -> None:
    async with AsyncExitStack() as stack:
        await serve({**await _calls_of_one_writer(url, stack), **await _calls_of_two_writers(url, stack)})


if __name__ == "__main__":
    asyncio.run(_main(sys.argv[1]))
