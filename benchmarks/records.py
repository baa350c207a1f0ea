"""Records beside a plain SQLite table, and Loro if it is installed: `python -m benchmarks.records 2000 20000`.

Each task runs in a new process, so it begins with empty caches and has its own peak of memory. A new device gets its
records over TCP from a node in a further process, whose work is in its time but not in its CPU time.
"""

import argparse
import asyncio
import gc
import json
import multiprocessing
import resource
import selectors
import sqlite3
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from dataclasses import dataclass, field
from datetime import date, timedelta
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Annotated, Any, NamedTuple
from uuid import uuid4

from benchmarks.peers import installed
from calliope import Source
from calliope.runtime.background_tasks import OwnedTasks
from crdts import Text
from replication import Node
from replication.records import Collection, Records
from replication.transports import websocket  # noqa: F401 - the first start would import it

PAGE = 50
REPETITIONS = 200
"""How often a short task runs. Its figure is the mean."""

SEARCHES = 20
WATCHES = 20
TYPED = "pump stat 1"
"""Two beginnings that every record has, and one that many have: a hard case for a search."""

_LORO = [*installed("loro_records")]
_PROCESSES = multiprocessing.get_context("spawn")


@dataclass
class Inspection:
    """A record of eight fields, two of which merge."""

    site: str
    inspector: str
    due: date
    status: str
    score: int
    address: str
    checklist: dict[str, bool] = field(default_factory=dict)
    notes: Annotated[str, Text] = ""


def inspection(number: int) -> Inspection:
    """Return a record with about 330 bytes of JSON."""
    return Inspection(
        f"Pumping station {number}",
        f"inspector-{number % 40}",
        date(2027, 1, 1) + timedelta(number % 365),
        ("open", "done")[number % 2],
        number % 100,
        f"{number} Mill Lane, Little Whinging",
        {item: bool(number % len(item)) for item in ("valve", "pump", "fence", "meter", "alarm")},
        f"Visit {number}: the gate was locked, and the key is with the neighbour. Look at the seal next time.",
    )


class Cost(NamedTuple):
    """What a task has cost, in milliseconds and megabytes. A turn is one round of the event loop."""

    time: float
    cpu: float
    longest_turn: float
    memory: float


class Meter(selectors.DefaultSelector):
    """Measures a block. As the selector of the event loop, it sees how much CPU time each turn takes."""

    cost: Cost
    _longest = _turn_began = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """End a turn, and wait for the next."""
        self._longest = max(self._longest, time.thread_time() - self._turn_began)
        ready = super().select(timeout)
        self._turn_began = time.thread_time()
        return ready

    @contextmanager
    def measuring(self, repetitions: int = 1) -> Iterator[None]:
        """Set `cost` to that of the block."""
        gc.collect()
        gc.freeze()  # as in all benchmarks
        self._longest, self._turn_began = 0.0, time.thread_time()
        began, cpu, memory = time.perf_counter(), time.process_time(), _peak_megabytes()
        yield
        each = 1000 / repetitions
        times = (time.perf_counter() - began) * each, (time.process_time() - cpu) * each
        self.cost = Cost(*times, 1000 * self._longest, _peak_megabytes() - memory)


def _peak_megabytes() -> float:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / (1e6 if sys.platform == "darwin" else 1e3)


class Site(NamedTuple):
    """Where a task runs: the folder, the number of records, and the address of a node that has them."""

    folder: Path
    size: int
    address: str = ""


Task = Callable[[Site, Meter], Awaitable[None]]


@asynccontextmanager
async def _opened(site: Site, name: str = "office", index: str = "") -> AsyncIterator[tuple[Node, Collection[Any]]]:
    async with _node(site, name) as node, Records.open(node, site.folder / f"{index or name}.index") as records:
        yield node, await records.collection("inspections", Inspection, indexes=[("status", "due")])


def _node(site: Site, name: str) -> Node:
    peers = [site.address] if site.address else []
    return Node.open(site.folder / f"{name}.db", replica_id=name, listen="127.0.0.1:0", peers=peers)


async def _page(inspections: Collection[Inspection]) -> dict[str, Inspection]:
    found = await inspections.find("status = :s", s="open", order_by="due", limit=PAGE)
    _check(len(found), PAGE)
    return found


def _check(found: int, expected: int) -> None:
    if found != expected:
        raise RuntimeError(f"there are {found} records, not {expected}")


async def insert(site: Site, meter: Meter) -> None:
    """Insert all records as one list, and wait for the index."""
    new = [*map(inspection, range(site.size))]
    async with _opened(site) as (_, inspections):
        with meter.measuring():
            await inspections.insert(new)
            await _page(inspections)


async def start(site: Site, meter: Meter) -> None:
    """Open the node and the index, until the first result."""
    async with AsyncExitStack() as stack:
        with meter.measuring():
            _, inspections = await stack.enter_async_context(_opened(site))
            await _page(inspections)


async def find(site: Site, meter: Meter) -> None:
    """Find a page of records by an index."""
    async with _opened(site) as (_, inspections):
        await _page(inspections)
        with meter.measuring(REPETITIONS):
            for _ in range(REPETITIONS):
                await _page(inspections)


async def edit(site: Site, meter: Meter) -> None:
    """Change one field, each time in a commit of its own."""
    async with _opened(site) as (_, inspections):
        await _edit(inspections, meter)


async def _edit(inspections: Collection[Inspection], meter: Meter) -> None:
    ids = [*await inspections.find(limit=REPETITIONS)]
    with meter.measuring(len(ids)):
        for each in ids:
            async with inspections.edit(each) as record:
                record.score += 1
        await _page(inspections)


async def edit_watched(site: Site, meter: Meter) -> None:
    """Do the same while the totals of some days are watched."""
    query = "SELECT count(*), sum(score) FROM inspections WHERE status = 'open' AND due = :day"
    results = asyncio.Semaphore(0)

    async def follow(totals: Source[object]) -> None:
        async for _ in totals:
            results.release()

    async with (
        _node(site, "office") as node,
        Records.open(node, site.folder / "office.index") as records,
        OwnedTasks() as tasks,
    ):
        inspections = await records.collection("inspections", Inspection, indexes=[("status", "due")])
        for number in range(WATCHES):
            tasks.start_soon(follow, records.watch(query, day=inspection(number).due))
            await results.acquire()
        await _edit(inspections, meter)


async def search(site: Site, meter: Meter) -> None:
    """Search for a page of records."""
    async with _node(site, "office") as node, Records.open(node, site.folder / "search.index") as records:
        inspections = await records.collection("inspections", Inspection, search=["site", "address"])
        _check(len(await inspections.search("pump", limit=PAGE)), PAGE)
        with meter.measuring(SEARCHES):
            for _ in range(SEARCHES):
                await inspections.search(TYPED, limit=PAGE)


async def rebuild(site: Site, meter: Meter) -> None:
    """Start without an index, until the first result."""
    async with AsyncExitStack() as stack:
        with meter.measuring():
            _, inspections = await stack.enter_async_context(_opened(site, index="rebuilt"))
            await _page(inspections)


async def join(site: Site, meter: Meter) -> None:
    """Bring a new device to its first complete result."""
    async with AsyncExitStack() as stack:
        with meter.measuring():
            node, inspections = await stack.enter_async_context(_opened(site, "tablet"))
            await node.sync()
            await _page(inspections)
        _check(len(await inspections.find()), site.size)


async def join_with_keys(site: Site, meter: Meter) -> None:
    """Bring the keys to a new device that has no index."""
    async with AsyncExitStack() as stack:
        with meter.measuring():
            node = await stack.enter_async_context(_node(site, "phone"))
            await node.sync()
        _check(len(await node.replicator.keys().run_collect()), site.size)


def _connected(site: Site) -> closing[sqlite3.Connection]:
    connection = sqlite3.connect(site.folder / "plain.db")
    connection.executescript(
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; CREATE TABLE IF NOT EXISTS inspections"
        " (id TEXT PRIMARY KEY, site, inspector, due, status, score, address, checklist, notes);"
        " CREATE INDEX IF NOT EXISTS by_status ON inspections (status, due, id)"
    )
    return closing(connection)


def _plain_page(connection: sqlite3.Connection) -> dict[str, Inspection]:
    rows = connection.execute("SELECT * FROM inspections WHERE status = ? ORDER BY due, id LIMIT ?", ("open", PAGE))
    return {
        each: Inspection(site, inspector, date.fromisoformat(due), status, score, address, json.loads(items), notes)
        for each, site, inspector, due, status, score, address, items, notes in rows
    }


async def plain_insert(site: Site, meter: Meter) -> None:
    """Insert all rows in one transaction."""
    new = [*map(inspection, range(site.size))]
    with _connected(site) as connection, meter.measuring(), connection:
        rows = (vars(each) | {"due": each.due.isoformat(), "checklist": json.dumps(each.checklist)} for each in new)
        values = ((str(uuid4()), *row.values()) for row in rows)
        connection.executemany("INSERT INTO inspections VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", values)


async def plain_start(site: Site, meter: Meter) -> None:
    """Open the file, until the first result."""
    with meter.measuring(), _connected(site) as connection:
        _check(len(_plain_page(connection)), PAGE)


async def plain_find(site: Site, meter: Meter) -> None:
    """Find a page of rows by an index, and make objects of them."""
    with _connected(site) as connection, meter.measuring(REPETITIONS):
        for _ in range(REPETITIONS):
            _plain_page(connection)


async def plain_search(site: Site, meter: Meter) -> None:
    """Search for a page of rows with FTS5 and its own rank."""
    words = " ".join(f"{word}*" for word in TYPED.split())
    with _connected(site) as connection:
        connection.executescript(
            "CREATE VIRTUAL TABLE words USING fts5(site, address, prefix='1 2 3 4');"
            " INSERT INTO words SELECT site, address FROM inspections"
        )
        with meter.measuring(SEARCHES):
            for _ in range(SEARCHES):
                connection.execute("SELECT * FROM words(?) ORDER BY rank LIMIT ?", (words, PAGE)).fetchall()


async def plain_edit(site: Site, meter: Meter) -> None:
    """Change one column, each time in a commit of its own."""
    with _connected(site) as connection:
        ids = connection.execute("SELECT id FROM inspections ORDER BY id LIMIT ?", [REPETITIONS]).fetchall()
        with meter.measuring(len(ids)):
            for each in ids:
                with connection:
                    connection.execute("UPDATE inspections SET score = score + 1 WHERE id = ?", each)


async def loro_insert(site: Site, meter: Meter) -> None:
    """Insert a document and a row for each record."""
    new = [*map(inspection, range(site.size))]
    with meter.measuring():
        _LORO[0].insert(site.folder / "loro.db", (vars(each) | {"due": each.due.isoformat()} for each in new))


async def loro_receive(site: Site, meter: Meter) -> None:
    """Make all rows from their documents."""
    with meter.measuring():
        _LORO[0].receive(site.folder / "loro.db", site.folder / "loro-tablet.db")


ALONE: dict[str, Task] = {
    "insert all": insert,
    "  plain SQLite: insert all": plain_insert,
    "start, until the first result": start,
    "  plain SQLite: start": plain_start,
    f"find {PAGE} by an index": find,
    f"  plain SQLite: find {PAGE}": plain_find,
    f"search for {PAGE}": search,
    f"  plain FTS5: search for {PAGE}": plain_search,
    "edit one": edit,
    f"edit one, with {WATCHES} watched queries": edit_watched,
    "  plain SQLite: edit one": plain_edit,
    "start without an index": rebuild,
}
if _LORO:
    ALONE |= {"  Loro with SQLite: insert all": loro_insert, "  Loro with SQLite: rebuild or receive": loro_receive}
JOINING: dict[str, Task] = {"a new device, until the first result": join, "  its keys alone": join_with_keys}


def _run(task: Task, site: Site) -> Cost:
    meter = Meter()

    async def run() -> Cost:
        await task(site, meter)
        return meter.cost

    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(meter)) as runner:
        return runner.run(run())


def _in_a_process(task: Task, site: Site) -> Cost:
    with ProcessPoolExecutor(1, _PROCESSES) as pool:
        return pool.submit(_run, task, site).result()


def _serve(site: Site, parent: Connection) -> None:
    async def serve() -> None:
        async with _node(site, "office") as node:
            parent.send(node.address)
            await asyncio.to_thread(parent.recv)

    asyncio.run(serve())


@contextmanager
def _served(site: Site) -> Iterator[Site]:
    ours, theirs = _PROCESSES.Pipe()
    server = _PROCESSES.Process(target=_serve, args=(site, theirs))
    server.start()
    theirs.close()
    try:
        yield site._replace(address=ours.recv())
    finally:
        ours.send(None)
        server.join()


def measure(size: int, directory: Path | None) -> dict[Task, Cost]:
    """Run each task once on a number of records."""
    with TemporaryDirectory(prefix="calliope-benchmarks-", dir=directory) as folder:
        site = Site(Path(folder), size)
        costs = {task: _in_a_process(task, site) for task in ALONE.values()}
        for task in JOINING.values():
            with _served(site) as served:  # a new process, so that neither device finds the states in its cache
                costs[task] = _in_a_process(task, served)
        return costs


def goals(small: dict[Task, Cost], large: dict[Task, Cost], growth: float) -> list[tuple[str, float, float]]:
    """Return the goals for the larger number of records: each name, figure, and highest figure that meets it."""
    ours = (insert, start, find, edit, rebuild, join)
    return [
        ("insert, in CPU times of a plain insert", large[insert].cpu / large[plain_insert].cpu, 10),
        ("a new device, in the same", large[join].cpu / large[plain_insert].cpu, 7),
        ("rebuilding the index, in the same", large[rebuild].cpu / large[plain_insert].cpu, 3.5),
        ("the growth of a start's CPU time", large[start].cpu / small[start].cpu, 1.2),
        (f"find {PAGE} by an index, ms", large[find].time, 2),
        (f"search for {PAGE}, ms", large[search].time, 10),
        (
            "the growth of CPU time for each record",
            max(large[task].cpu / small[task].cpu for task in ours) / growth,
            1.5,
        ),
        ("the most memory that a task adds, MB", max(large[task].memory for task in ours), 150),
        ("the longest turn of the event loop, ms", max(large[task].longest_turn for task in ours), 50),
    ]


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the median costs for each number of records, and then the goals."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.records", description=__doc__)
    parser.add_argument("sizes", nargs="*", type=int, default=[2_000, 20_000], help=f"each at least {2 * PAGE}")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--directory", type=Path, help="directory for temporary files; its disk is measured")
    options = parser.parse_args(arguments)
    sizes, results = sorted(options.sizes), []
    for size in sizes:
        rounds = [measure(size, options.directory) for _ in range(options.rounds)]
        results.append({task: Cost(*map(median, zip(*(r[task] for r in rounds), strict=True))) for task in rounds[0]})
        print(f"\n{f'{size:,} records':40}{'ms':>12}{'ms of CPU':>12}{'longest turn':>14}{'more MB':>10}")
        for name, task in (ALONE | JOINING).items():
            cost = results[-1][task]
            turn = f"{cost.longest_turn:.0f}" if cost.longest_turn else ""
            print(f"{name:40}{cost.time:12,.2f}{cost.cpu:12,.2f}{turn:>14}{cost.memory:10.0f}", flush=True)
    print(f"\n{f'goals at {sizes[-1]:,} records':44}{'reached':>10}{'at most':>10}  met")
    for name, figure, bound in goals(results[0], results[-1], sizes[-1] / sizes[0]):
        print(f"{name:44}{figure:10.2f}{bound:10g}  {'yes' if figure <= bound else 'no'}")


if __name__ == "__main__":
    main()
