"""Projections into SQLite compared with raw `executemany`: the cost to read, dispatch and keep an offset."""

import asyncio
import sqlite3
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from benchmarks.helpers import workload
from benchmarks.helpers.ordering import ItemAdded, item
from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import EVENTS_PER_SECOND, Benchmark, Contender, Table, compare
from calliope import Journal, RecordedEvent
from calliope.domain import AtLeastOnce, JournalOffsets
from calliope.domain.projections.projection import BATCH_RECORDS, Projection
from calliope.domain.projections.target import InMemory
from calliope.domain.sql_transaction import SqlTransaction
from calliope.domain.sql_view import SqlView

CREATE = "CREATE TABLE IF NOT EXISTS item (position INTEGER PRIMARY KEY, sku TEXT NOT NULL, quantity INTEGER NOT NULL)"
INSERT = "INSERT INTO item VALUES (:position, :sku, :quantity)"
UPDATE = "UPDATE item SET quantity = quantity + :quantity WHERE position = :position"
PREVIOUS = "SELECT quantity FROM item WHERE position = :position"
WAIT_SECONDS = 0.005


def into_sqlite(setting: Setting) -> Table:
    """Measure a projection from a journal into a table, one row per event."""
    with _stored(setting) as (count, journal):
        return compare(
            setting,
            f"A projection of {count:,} events into an SQLite table, one row per event",
            EVENTS_PER_SECOND,
            [
                Contender("calliope: rows.write(…)", _projecting(setting, journal, count, _writing)),
                Contender("calliope: await rows.execute(…)", _projecting(setting, journal, count, _executing)),
                Contender("calliope: a query, then rows.write(…)", _projecting(setting, journal, count, _reading)),
                Contender("calliope: into a list in memory", lambda: asyncio.run(_into_memory(journal, count))),
                Contender("raw sqlite3.executemany", setting.in_folder(lambda folder: _raw(folder, count))),
            ],
            "Ours reads the journal, makes a dataclass of each record, calls its handler, and keeps the offset in the"
            f" transaction of up to {BATCH_RECORDS} events. Raw writes ready-made rows, as many per transaction. Both:"
            " WAL, synchronous=NORMAL. Opening is not measured.",
        )


def two_statements(setting: Setting) -> Table:
    """Measure a projection that inserts and updates in turn."""
    with _stored(setting) as (count, journal):
        rows = (count + 1) // 2
        return compare(
            setting,
            f"A projection of {count:,} events into an SQLite table, with two statements",
            EVENTS_PER_SECOND,
            [
                Contender(
                    "calliope: INSERT and UPDATE in turn", _projecting(setting, journal, count, _alternating, rows)
                ),
                Contender("calliope: only INSERT", _projecting(setting, journal, count, _writing)),
            ],
            "One rows.write(…) for each event. Every second event updates the row of the event before it.",
        )


def verifying(setting: Setting) -> Table:
    """Measure `verify` beside a rebuild."""

    async def timed(folder: Path, step: Callable[[Projection[SqlTransaction]], Awaitable[object]]) -> float:
        async with Journal.open(path) as journal, SqlView(folder / "view.db", CREATE) as view:
            _writing(projection := Projection("items", journal, view))
            await projection.catch_up()
            began = time.perf_counter()
            if differences := await step(projection):
                raise RuntimeError(f"the view is wrong: {differences}")
            return count / (time.perf_counter() - began)

    verify = setting.in_folder(lambda folder: asyncio.run(timed(folder, Projection.verify)))
    rebuild = setting.in_folder(lambda folder: asyncio.run(timed(folder, Projection.rebuild)))
    with _stored(setting) as (count, path):
        return compare(
            setting,
            f"Verifying a view of {count:,} rows in SQLite",
            EVENTS_PER_SECOND,
            [Contender("calliope: verify()", verify), Contender("calliope: rebuild()", rebuild)],
            "One row for each event. Both fill a copy of the view; then one compares it, and the other switches to it.",
        )


def in_partitions(setting: Setting) -> Table:
    """Measure a projection whose handler waits, as for a mail server."""
    count = setting.count(400, 16)

    def divided(partitions: int) -> Callable[[], float]:
        return setting.in_folder(lambda folder: asyncio.run(_send(folder, count, partitions)))

    return compare(
        setting,
        f"A projection whose handler waits {WAIT_SECONDS * 1000:.0f} ms",
        EVENTS_PER_SECOND,
        [Contender("calliope: partitions=4", divided(4)), Contender("calliope: undivided", divided(1))],
        f"{count:,} events, a stream each, in one process. The offset is saved after each event, in the journal:"
        " SQLite, WAL, synchronous=FULL.",
    )


async def _send(folder: Path, count: int, partitions: int) -> float:
    async with Journal.open(folder / "journal.db") as journal:
        await asyncio.gather(*[journal.event_stream(f"order-{n}", ItemAdded).persist(item(n)) for n in range(count)])
        target = AtLeastOnce[list[int]]([], JournalOffsets(journal))
        projection = Projection("mails", journal, target, partitions=partitions)

        @projection.on(ItemAdded)
        async def send(record: RecordedEvent[ItemAdded], sent: list[int]) -> None:
            await asyncio.sleep(WAIT_SECONDS)
            sent.append(record.position)

        began = time.perf_counter()
        await projection.catch_up()
        elapsed = time.perf_counter() - began
    _check(len(target.view), count)
    return count / elapsed


Register = Callable[[Projection[SqlTransaction]], object]


def _writing(projection: Projection[SqlTransaction]) -> None:
    @projection.on(ItemAdded)
    def added(record: RecordedEvent[ItemAdded], rows: SqlTransaction) -> None:
        rows.write(INSERT, position=record.position, sku=record.data.sku, quantity=record.data.quantity)


def _alternating(projection: Projection[SqlTransaction]) -> None:
    @projection.on(ItemAdded)
    def added(record: RecordedEvent[ItemAdded], rows: SqlTransaction) -> None:
        if record.position % 2:
            rows.write(INSERT, position=record.position, sku=record.data.sku, quantity=record.data.quantity)
        else:
            rows.write(UPDATE, position=record.position - 1, quantity=record.data.quantity)


def _executing(projection: Projection[SqlTransaction]) -> None:
    @projection.on(ItemAdded)
    async def added(record: RecordedEvent[ItemAdded], rows: SqlTransaction) -> None:
        await rows.execute(INSERT, position=record.position, sku=record.data.sku, quantity=record.data.quantity)


def _reading(projection: Projection[SqlTransaction]) -> None:
    @projection.on(ItemAdded)
    async def added(record: RecordedEvent[ItemAdded], rows: SqlTransaction) -> None:
        before = (await rows.execute(PREVIOUS, position=record.position - 1)).scalar() or 0
        rows.write(INSERT, position=record.position, sku=record.data.sku, quantity=before + record.data.quantity)


def _projecting(
    setting: Setting, journal: Path, count: int, register: Register, rows: int | None = None
) -> Callable[[], float]:
    return setting.in_folder(lambda folder: asyncio.run(_project(journal, folder, count, register, rows or count)))


async def _project(path: Path, folder: Path, count: int, register: Register, expected: int) -> float:
    async with Journal.open(path) as journal, SqlView(folder / "view.db", CREATE) as view:
        projection = Projection("items", journal, view)
        register(projection)
        began = time.perf_counter()
        await projection.catch_up()
        elapsed = time.perf_counter() - began
        rows = await view.fetch("SELECT count(*) AS n FROM item")
    _check(rows[0].n, expected)
    return count / elapsed


async def _into_memory(path: Path, count: int) -> float:
    async with Journal.open(path) as journal:
        target = InMemory[list[str]](list)
        projection = Projection("items", journal, target)
        projection.on(ItemAdded)(lambda record, skus: skus.append(record.data.sku))
        began = time.perf_counter()
        await projection.catch_up()
        elapsed = time.perf_counter() - began
    _check(len(target.view), count)
    return count / elapsed


def _raw(folder: Path, count: int) -> float:
    rows = [{"position": number, "sku": f"sku-{number % 1000}", "quantity": 1} for number in range(count)]
    with closing(sqlite3.connect(folder / "raw.db", isolation_level=None)) as connection:
        for statement in ("PRAGMA journal_mode=WAL", "PRAGMA synchronous=NORMAL", CREATE):
            connection.execute(statement)
        began = time.perf_counter()
        for start in range(0, count, BATCH_RECORDS):
            connection.execute("BEGIN IMMEDIATE")
            connection.executemany(INSERT, rows[start : start + BATCH_RECORDS])
            connection.execute("COMMIT")
        return count / (time.perf_counter() - began)


@contextmanager
def _stored(setting: Setting) -> Iterator[tuple[int, Path]]:
    """Yield the event count and the path of a journal with one stream."""
    count = setting.count(50_000, 100)
    with setting.folder() as folder:
        asyncio.run(workload.fill(folder / "journal.db", count))
        yield count, folder / "journal.db"


def _check(found: int, expected: int) -> None:
    if found != expected:
        raise RuntimeError(f"the view has {found} rows, not {expected}")


BENCHMARKS: tuple[Benchmark, ...] = (into_sqlite, two_statements, verifying, in_partitions)
