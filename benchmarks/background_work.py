"""`python -m benchmarks.background_work`: what commands, jobs, timers, sagas and mails gain from more workers.

The workers share one journal in PostgreSQL, over a simulated network and disk. It needs Linux, a C compiler and
PostgreSQL's programs. pgqueuer is left out if it is not installed.
"""

import argparse
import asyncio
import multiprocessing
import os
import random
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from importlib.util import find_spec
from typing import Any, NamedTuple

import psycopg

from benchmarks.helpers.distant_postgres import distant_postgres, measured_delays
from benchmarks.helpers.fleet import PATIENCE_SECONDS, Call, fleet
from calliope import Journal
from calliope.domain import (
    AtLeastOnce,
    Complete,
    Decider,
    JournalOffsets,
    Once,
    Process,
    ProcessManager,
    Projection,
    Repository,
    Scheduler,
    Send,
    Timers,
)
from tests.helpers.postgres import new_schema, url_of_schema

if HAS_PGQUEUER := bool(find_spec("pgqueuer") and find_spec("asyncpg")):
    import asyncpg
    from pgqueuer import AsyncpgDriver, Queries, QueueManager

WORK_SYNCS, PARALLELISM, PARTITIONS = 5, 16, 16
LEAD_SECONDS = 3
"""How long jobs and timers exist before their time, at least. Workers get as long to find each other."""

WARM_UP_ITEMS = 32
ACCOUNTS = {"shared": 64, "hot": 1}
BURSTS = {"jobs": 1024, "pgqueuer": 1024, "timers": 1024, "sagas": 32, "mails": 256}


@dataclass
class Ordered:
    item: str


@dataclass
class Billed:
    item: str


class Rig(NamedTuple):
    """What a worker needs to know. `handled` counts the items of all processes, and `connected` the workers."""

    url: str
    schema: str
    trip_seconds: float
    work_seconds: float
    handled: Any
    connected: Any

    def journal(self) -> Journal:
        return Journal.open(url_of_schema(self.url, self.schema))

    def count(self) -> None:
        with self.handled.get_lock():
            self.handled.value += 1

    def note_connected(self) -> None:
        with self.connected.get_lock():
            self.connected.value += 1

    async def work(self, *_: object) -> None:
        await asyncio.sleep(self.work_seconds)
        self.count()

    async def queries(self, stack: AsyncExitStack) -> Queries:
        connection = await asyncpg.connect(self.url, ssl=False, server_settings={"search_path": self.schema})
        stack.callback(connection.terminate)
        return Queries(AsyncpgDriver(connection))


def _bills(journal: Journal) -> Repository[int, str, Billed]:
    return Repository(journal, Decider(0, lambda item, _: Billed(item), lambda count, _: count + 1), Billed)


@asynccontextmanager
async def _commanding(url: str, schema: str, accounts: int) -> AsyncIterator[Call]:
    async with Journal.open(url_of_schema(url, schema)) as journal:
        bills = _bills(journal)
        await asyncio.gather(*[bills.load(f"account-{number}") for number in range(accounts)])
        yield lambda number: bills.execute(f"account-{random.randrange(accounts)}", str(number))


async def _run_worker(kind: str, rig: Rig) -> None:
    async with AsyncExitStack() as stack:
        if kind == "pgqueuer":
            manager = QueueManager(await rig.queries(stack))
            manager.entrypoint("work")(rig.work)
            rig.note_connected()
            await manager.run(batch_size=PARALLELISM // 2, max_concurrent_tasks=PARALLELISM)
            return
        journal = await stack.enter_async_context(rig.journal())
        rig.note_connected()
        if kind == "jobs":
            await Scheduler(journal, "work", {"work": rig.work}, parallelism=PARALLELISM).run()
        elif kind == "timers":
            await Timers(journal, "work").run()
        elif kind == "sagas":
            await _saga(journal, rig).run()
        else:
            mails = Projection("work", journal, AtLeastOnce(None, JournalOffsets(journal)), partitions=PARTITIONS)
            mails.on(Ordered)(rig.work)
            await mails.run()


def _saga(journal: Journal, rig: Rig) -> ProcessManager[Any, Any]:
    async def deliver(to: str, command: Billed, /, *, command_id: str) -> None:
        await bills.execute(to, command.item, command_id=command_id)
        rig.count()

    def react(_state: int, event: Ordered) -> list[Any]:
        return [Send(Billed(event.item), to=f"bill-{event.item}"), Complete()]

    bills, process = _bills(journal), Process(0, lambda record: record.data.item, react, lambda count, _: count + 1)
    return ProcessManager(journal, "work", process, events=Ordered, commands=Billed, deliver=deliver, unique_ids=True)


def _run_process(kind: str, rig: Rig, workers: int) -> None:
    async def run() -> None:
        await asyncio.gather(*[_run_worker(kind, rig) for _ in range(workers)])

    asyncio.run(run())


async def _add(kind: str, rig: Rig, target: Any, items: list[str]) -> float:
    """Add items; return when they are due."""
    lead = LEAD_SECONDS + len(items) * rig.trip_seconds if kind in ("jobs", "timers") else 0  # each takes a read
    due = time.time() + lead
    at = datetime.fromtimestamp(due, UTC)
    if kind == "pgqueuer":
        await target.enqueue(["work"] * len(items), [None] * len(items), [0] * len(items))
    elif kind == "jobs":
        await asyncio.gather(*[Scheduler(target, "work").schedule(item, "work", Once(at)) for item in items])
    elif kind == "timers":
        await asyncio.gather(*[Timers(target, "work").set(item, at=at) for item in items])
    else:
        await asyncio.gather(*[target.event_stream(f"order-{item}", Ordered).persist(Ordered(item)) for item in items])
    if lead and time.time() > due:
        raise RuntimeError("the items were due before all had been added; the machine is too busy")
    return due


async def _burst(kind: str, rig: Rig, size: int, workers: int, start_workers: Callable[[], None]) -> float:
    """Return how many items of a burst are handled in a second."""

    async def count_timers() -> None:
        async for _ in Timers(target, "work").fired():
            rig.count()

    async def seconds_for(items: range) -> float:
        due = await _add(kind, rig, target, list(map(str, items)))
        while rig.handled.value < items.stop:  # noqa: ASYNC110 - other processes count
            await asyncio.sleep(0.002)
        return time.time() - due

    async with asyncio.timeout(PATIENCE_SECONDS), AsyncExitStack() as stack:
        target = await (rig.queries(stack) if kind == "pgqueuer" else stack.enter_async_context(rig.journal()))
        if kind == "pgqueuer":
            await target.install()
        elif kind == "timers":
            stack.callback(asyncio.create_task(count_timers()).cancel)
        start_workers()
        while rig.connected.value < workers:  # noqa: ASYNC110 - other processes count
            await asyncio.sleep(0.05)
        await seconds_for(range(WARM_UP_ITEMS))
        # The workers of a projection join one after another, and each time partitions move.
        await asyncio.sleep(LEAD_SECONDS + (2 * workers if kind == "mails" else 0))
        return size / await seconds_for(range(WARM_UP_ITEMS, WARM_UP_ITEMS + size))


def _speed(kind: str, url: str, workers: int, options: argparse.Namespace) -> float:
    with psycopg.connect(url.partition("?")[0], autocommit=True) as connection:
        connection.execute(f"CREATE SCHEMA {(schema := new_schema())}".encode())
    if kind in ACCOUNTS:
        with fleet(options.processes, options.seconds) as measure:
            return measure(partial(_commanding, url, schema, ACCOUNTS[kind]), workers).calls_per_second
    context = multiprocessing.get_context("spawn")
    rig = Rig(
        url,
        schema,
        options.round_trip / 1000,
        WORK_SYNCS * options.sync / 1000,
        context.Value("q", 0),
        context.Value("q", 0),
    )
    shares = [len(range(first, workers, options.processes)) for first in range(options.processes)]
    processes = [context.Process(target=_run_process, args=(kind, rig, share)) for share in shares if share]

    def start_workers() -> None:
        for process in processes:
            process.start()

    try:
        return asyncio.run(_burst(kind, rig, options.items or BURSTS[kind], workers, start_workers))
    finally:
        for process in processes:
            with suppress(AttributeError):  # it has not been started
                process.kill()
                process.join()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.background_work", description=__doc__)
    parser.add_argument("--kinds", nargs="+", choices=[*ACCOUNTS, *BURSTS], default=[*ACCOUNTS, *BURSTS])
    parser.add_argument("--workers", type=int, default=16, help="which are compared with one")
    parser.add_argument("--round-trip", type=float, default=10, metavar="MS")
    parser.add_argument("--sync", type=float, default=20, metavar="MS")
    parser.add_argument("--processes", type=int, default=2, help="among which the workers are divided")
    parser.add_argument("--seconds", type=float, default=4, help="of each measurement of commands")
    parser.add_argument("--items", type=int, help="the size of each burst")
    options = parser.parse_args()
    with distant_postgres(options.round_trip / 1000, options.sync / 1000, 20 + 8 * options.workers) as url:
        trip, commit = measured_delays(url)
        print(f"An empty statement takes {1000 * trip:.1f} ms, and one that commits {1000 * commit:.1f} ms.\n")
        print(f"| items a second | 1 worker | {options.workers} workers | with group commit |\n|---|---|---|---|")
        for kind in [each for each in options.kinds if each != "pgqueuer" or HAS_PGQUEUER]:
            runs = [(url, 1), (url, options.workers), (f"{url}?group_commit=yes", options.workers)]
            speeds = [f"{_speed(kind, *run, options):,.0f}" for run in runs[: 2 if kind == "pgqueuer" else 3]]
            print(f"| {kind} | {' | '.join(speeds)} |", flush=True)
    print(f"\nThe load was {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors.")


if __name__ == "__main__":
    main()
