"""`python -m benchmarks.busy_process`: how long a call takes while its own process is busy with other work.

A cell has the median milliseconds of a call, and in brackets the share of its speed that the other work keeps. Calls
are 20 ms apart. Each row has an event loop of its own, so that Calliope does nothing for the rows of other libraries.
"""

import argparse
import asyncio
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from itertools import count
from math import inf
from pathlib import Path
from statistics import geometric_mean, median
from tempfile import TemporaryDirectory
from typing import NamedTuple

import psycopg

from benchmarks.domain import ORDER
from benchmarks.helpers.loads import LOADS, Load, Work, nothing
from benchmarks.helpers.ordering import ItemAdded, item
from benchmarks.peers import installed
from calliope import Journal
from calliope.domain import Projection, Repository, SqlView
from crdts import GCounter
from replication import Node
from replication.records import Records
from tests.helpers import nats, postgres

PAUSE_SECONDS = 0.02
STARVED_SECONDS = 1.0
"""How long the load goes on after a measurement. A call that lasts until then has "no end"."""

Call = Callable[[int], Awaitable[object]]
Opener = Callable[[], AbstractAsyncContextManager[Call]]


class Row(NamedTuple):
    """A call to measure."""

    name: str
    opened: Opener
    is_ours: bool = True


class Cell(NamedTuple):
    """The median time of a call, and the share of its speed that the load has kept."""

    milliseconds: float
    kept: float

    def __str__(self) -> str:
        return "no end" if self.milliseconds == inf else f"{self.milliseconds:.1f} ({self.kept:.2f})"


@asynccontextmanager
async def _persisting(url: str) -> AsyncIterator[Call]:
    async with Journal.open(url) as journal:
        yield lambda number: journal.event_stream("order", ItemAdded).persist(item(number))


@asynccontextmanager
async def _querying(url: str) -> AsyncIterator[Call]:
    async with Journal.open(url) as journal:
        await (stream := journal.event_stream("order", ItemAdded)).persist([item(number) for number in range(50)])
        yield lambda _: stream.query().run_collect()


@asynccontextmanager
async def _commanding(url: str) -> AsyncIterator[Call]:
    async with Journal.open(url) as journal:
        orders = Repository(journal, ORDER, ItemAdded)
        yield lambda number: orders.execute(f"order-{number}", item(number))


@asynccontextmanager
async def _viewing(url: str, view_url: str) -> AsyncIterator[Call]:
    table = postgres.new_schema()
    create = f"CREATE TABLE IF NOT EXISTS {table} (sold INTEGER)"
    async with Journal.open(url) as journal, SqlView(view_url, create) as view:
        orders, projection = Repository(journal, ORDER, ItemAdded), Projection(table, journal, view)
        projection.on(ItemAdded)(lambda _, rows: rows.write(f"INSERT INTO {table} VALUES (1)"))

        async def request(number: int) -> None:
            await projection.wait_for((await orders.execute(f"order-{number}", item(number))).position, timeout=60)
            if (rows := await view.fetch(f"SELECT count(*) FROM {table}")) != [(number + 1,)]:
                raise RuntimeError(f"the view has {rows} rows, not {number + 1}")

        async with projection.running():
            yield request


@asynccontextmanager
async def _updating(url: str) -> AsyncIterator[Call]:
    async with Node.open(url, replica_id="shop") as node:
        yield lambda _: node.replicator.update("visits", GCounter, GCounter.increment)


@asynccontextmanager
async def _recording(url: str) -> AsyncIterator[Call]:
    async with Node.open(url, replica_id="shop") as node, Records.open(node, f"{url}-index") as records:
        items = await records.collection("items", ItemAdded)

        async def request(number: int) -> None:
            await items.insert(item(number))
            await items.find(limit=10)

        yield request


def _on_sqlite(folder: Path) -> Iterator[Row]:
    files = (str(folder / f"{number}.db") for number in count())
    yield Row("SQLite: `persist`", partial(_persisting, next(files)))
    yield Row("a query of 50 events", partial(_querying, next(files)))
    yield Row("a command on a new aggregate", partial(_commanding, next(files)))
    yield Row("the same, `wait_for` and `fetch`", partial(_viewing, next(files), next(files)))
    yield Row("an update of a key", partial(_updating, next(files)))
    yield Row("a record: `insert`, `find`", partial(_recording, next(files)))
    for peer in installed("eventsourcing_peer"):
        yield Row("`eventsourcing` in a thread: `save`", partial(peer.saving, folder), is_ours=False)


def _schema_in(url: str) -> str:
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute(f"CREATE SCHEMA {(schema := postgres.new_schema())}".encode())
    return schema


def _on_postgres(_: Path) -> Iterator[Row]:
    with postgres.server() as url:
        journals = (postgres.url_of_schema(url, postgres.new_schema()) for _ in count())
        yield Row("PostgreSQL: `persist`", partial(_persisting, next(journals)))
        yield Row("a command on a new aggregate", partial(_commanding, next(journals)))
        yield Row("the same, `wait_for` and `fetch`", partial(_viewing, next(journals), url))
        for peer in installed("raw_postgres"):
            yield Row("`asyncpg`: one INSERT", partial(peer.inserting, url, _schema_in(url)), is_ours=False)
        for peer in installed("eventsourcing_postgres"):
            yield Row("`eventsourcing` in a thread: `save`", partial(peer.saving, url, _schema_in(url)), is_ours=False)


def _on_nats(_: Path) -> Iterator[Row]:
    with nats.server() as url:
        yield Row("NATS: `persist`", partial(_persisting, nats.url_of_journal(url, nats.new_journal())))
        yield Row("a command on a new aggregate", partial(_commanding, nats.url_of_journal(url, nats.new_journal())))


STORES = {"sqlite": _on_sqlite, "postgres": _on_postgres, "nats": _on_nats}


async def _speed_during(work: Work, during: Awaitable[object]) -> float:
    count_before, began = work.count, time.perf_counter()
    await during
    return (work.count - count_before) / (time.perf_counter() - began)


async def _cell(call: Callable[[], Awaitable[object]], load: Load, seconds: float) -> Cell:
    """Measure the calls, and the load alone before and after them, because the speed of a machine drifts."""
    times: list[float] = []

    async def repeat() -> None:
        end = time.perf_counter() + seconds
        while not times or time.perf_counter() < end:
            began = time.perf_counter()
            await call()
            times.append(time.perf_counter() - began if work.goes_on else inf)
            await asyncio.sleep(PAUSE_SECONDS)

    alone_seconds = 0 if load is nothing else seconds / 4
    async with load(seconds + 2 * alone_seconds + STARVED_SECONDS) as work:
        before = await _speed_during(work, asyncio.sleep(alone_seconds))
        beside = await _speed_during(work, repeat())
        after = await _speed_during(work, asyncio.sleep(alone_seconds))
    return Cell(inf if inf in times else 1000 * median(times), beside / ((before + after) / 2 or inf))


async def _cells(opened: Opener, seconds: float) -> list[Cell]:
    numbers = count()
    async with opened() as call:
        for _ in range(3):
            await call(next(numbers))
        return [await _cell(lambda: call(next(numbers)), load, seconds) for load in (nothing, *LOADS.values())]


def _show(name: str, *cells: object) -> None:
    print(f"| {name:40} | " + " | ".join(f"{cell!s:>12}" for cell in cells) + " |", flush=True)


def main() -> None:
    """Print the table, in Markdown."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.busy_process", description=__doc__)
    parser.add_argument("--stores", nargs="+", choices=STORES, default=[*STORES])
    parser.add_argument("--seconds", type=float, default=1.4, help="of the calls in each cell")
    parser.add_argument("--directory", help="for temporary files")
    options = parser.parse_args()
    _show("ms (the other work keeps)", "idle", *LOADS)
    print("|---" * (2 + len(LOADS)) + "|")
    ours: list[list[Cell]] = []
    with TemporaryDirectory(dir=options.directory) as folder:
        for row in (row for store in options.stores for row in STORES[store](Path(folder))):
            idle, *busy = asyncio.run(_cells(row.opened, options.seconds))
            _show(row.name, f"{idle.milliseconds:.1f}", *busy)
            if row.is_ours:
                ours.append([Cell(each.milliseconds / idle.milliseconds, each.kept) for each in busy])
    columns = [[each.milliseconds for each in column] for column in zip(*ours, strict=True)]
    _show("Calliope, in times idle: geometric mean", 1, *(f"{geometric_mean(each):.1f}" for each in columns))
    _show("the worst call", 1, *(f"{max(each):.1f}" for each in columns))
    print(f"\nThe load was {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors.")


if __name__ == "__main__":
    main()
