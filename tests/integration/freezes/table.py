"""Each lock or lease that a worker can hold. A row freezes its holder, checks the other workers, and thaws it.

The product keeps its own time limits here, so most rows take 10 to 40 seconds.
"""

import re
import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

import anyio
import psycopg
import pytest
from aiohttp import web
from sqlalchemy import Engine, event

from calliope import Journal, JournalBusyError
from calliope.domain import (
    AtLeastOnce,
    Complete,
    Decider,
    JournalOffsets,
    Once,
    Outbox,
    ParkedEvents,
    Process,
    ProcessManager,
    Projection,
    Receptor,
    Repository,
    Scheduler,
    Send,
    SqlView,
    Timers,
    WorkflowRun,
    Workflows,
)
from calliope.domain.outbox.table import Table
from calliope.personal.postgres_keys import PostgresKeys
from calliope.stores.sqlite.writer import Staged
from crdts import GCounter
from replication import Node
from replication.asgi.election import serve_when_elected
from tests.helpers.waiting import until
from tests.integration.freezes.trials import Holder, Place, Row, Trial, freeze, is_set_within, waiting_for
from tests.integration.reaching.places import sql

ROWS: list[Row] = []

IDLE, BLOCKED = "state = 'idle in transaction'", "wait_event_type = 'Lock'"


@dataclass(frozen=True)
class Sold:
    number: int


def row(name: str, store: str, holder: Holder, *, is_in_ci: bool = False) -> Callable[[Any], Any]:
    def add(check: Any) -> Any:
        ROWS.append(Row(name, store, holder, check, is_in_ci))
        return check

    return add


def nothing() -> None:
    """Stands for `freeze` in the other workers."""


async def sell(journal: Journal, *numbers: int) -> None:
    for number in numbers:
        await journal.event_stream("till", Sold).persist(Sold(number))


async def sold_in(journal: Journal, stream_id: str = "till") -> list[int]:
    return [each.number for each in await journal.event_stream(stream_id, Sold).query().run_collect()]


async def has_sold(journal: Journal, number: int) -> bool:
    return number in await sold_in(journal)


def freeze_before(owner: object, name: str) -> None:
    """Let this process freeze at the first call of a method, where no code of an application runs."""
    method = getattr(owner, name)
    setattr(owner, name, lambda *arguments, **named: freeze() or method(*arguments, **named))


# The journal


@asynccontextmanager
async def after_writing_in_turn(place: Place) -> AsyncIterator[Journal]:
    async with Journal.open(place.url) as journal:
        for number in (1, 3, 5):
            await sell(journal, number)
            freeze()
            freeze.cache_clear()
        yield journal


async def writing_when_told(place: Place) -> None:
    async with after_writing_in_turn(place) as journal:
        await sell(journal, 7)


async def writing_jointly_when_told(place: Place) -> None:
    """This write takes two round trips, and keeps the lock in between."""
    async with after_writing_in_turn(place) as journal:
        await journal.persist_all(*[journal.event_stream(name, Sold).change(Sold(7)) for name in ("till", "stock")])


async def write_beside_a_frozen_waiter(trial: Trial) -> tuple[int, list[int]]:
    """Write while a worker is frozen that has asked for the lock. Return its session, and all sales in the end."""
    async with Journal.open(trial.url) as journal, trial.frozen() as worker:
        for number in (2, 4):
            await sell(journal, number)
            worker.thaw()
            await until(partial(has_sold, journal, number + 1))
            await worker.is_frozen()
        await sell(journal, 6)
        # A third writer has the lock. The worker freezes in the queue, and the server then gives it the lock.
        with psycopg.connect(trial.url) as third:
            third.execute("SELECT FROM calliope.journal FOR UPDATE")
            worker.thaw()
            await until(lambda: trial.sessions(BLOCKED))
            await worker.freeze()
            (session,) = trial.sessions(BLOCKED)
        await until(lambda: not trial.sessions(BLOCKED))
        async with waiting_for(partial(sell, journal, 8)) as has_written:
            assert await is_set_within(has_written, 10)
        await worker.finish()
        return session, await sold_in(journal)


@row("the journal's lock on PostgreSQL", "postgres", writing_jointly_when_told, is_in_ci=True)
async def _(trial: Trial) -> None:
    session, sold = await write_beside_a_frozen_waiter(trial)
    (warning,) = trial.warnings()
    assert (f"session {session} " in warning, sold) == (True, [1, 2, 3, 4, 5, 6, 8, 7])


@row("the journal's lock on PostgreSQL, for a write in one round trip", "postgres", writing_when_told)
async def _(trial: Trial) -> None:
    _, sold = await write_beside_a_frozen_waiter(trial)
    assert (trial.warnings(), sold) == ([], [1, 2, 3, 4, 5, 6, 7, 8])


async def writing_to_a_file(place: Place) -> None:
    async with Journal.open(place.url) as journal:
        freeze_before(Staged, "insert")
        await sell(journal, 1)


@row("a journal on SQLite", "sqlite", writing_to_a_file)
async def _(trial: Trial) -> None:
    async with Journal.open(trial.url) as journal, trial.frozen() as worker:
        with pytest.raises(JournalBusyError):
            await sell(journal, 2)
        assert await sold_in(journal) == []  # reads go on
        await worker.finish()
        await sell(journal, 3)
        assert await sold_in(journal) == [1, 3]


async def making_a_key(place: Place) -> None:
    with closing(PostgresKeys(place.url)) as keys:
        freeze()
        place.note(keys.keys_of(["ada"])["ada"].id.hex())


@row("a write to the key store on PostgreSQL", "postgres", making_a_key)
async def _(trial: Trial) -> None:
    with closing(PostgresKeys(trial.url)) as keys:
        async with trial.frozen() as worker:
            with psycopg.connect(trial.url) as third:
                third.execute("LOCK TABLE calliope_keys.key IN SHARE MODE")
                worker.thaw()
                await until(lambda: trial.sessions(BLOCKED))
                await worker.freeze()
            key = keys.keys_of(["ada"])["ada"]
            await worker.finish()
    assert (trial.place.effects(), trial.warnings()) == ([key.id.hex()], [])


# Views

INDEX = "CREATE INDEX IF NOT EXISTS by_number ON sales (number)"


@asynccontextmanager
async def viewing(
    url: str, name: str = "sales", *more: str, version: int = 1, then: Callable[[Any], Any] = lambda _: None
) -> AsyncIterator[Projection]:
    """Provide a projection whose handler writes a row, and then calls a function with its transaction."""
    table = f"CREATE TABLE IF NOT EXISTS {name} (number int)"
    async with Journal.open(url) as journal, SqlView(url, table, *more) as view:
        projection = Projection(name, journal, view, version=version)

        @projection.on(Sold)
        def sold(record, rows):
            rows.write(f"INSERT INTO {name} VALUES (:number)", number=record.data.number)
            return then(rows)

        yield projection


async def catch_up(url: str, name: str = "sales", *more: str, **options: Any) -> None:
    async with viewing(url, name, *more, **options) as projection:
        await projection.catch_up()


async def sales_in(url: str) -> list[int]:
    async with SqlView(url) as view:
        return [number for (number,) in await view.fetch("SELECT number FROM sales ORDER BY number")]


async def with_a_sale_to_handle(url: str) -> None:
    async with Journal.open(url) as journal:
        await sell(journal, 1)
        await catch_up(url)
        await sell(journal, 2)


async def run_to_the_head(place: Place, **options: Any) -> None:
    """Unlike `catch_up`, a running projection survives the loss of its session."""
    async with viewing(place.url, **options) as projection, projection.running(), Journal.open(place.url) as journal:
        await projection.wait_for(await journal.head())


async def flush_and_freeze(rows: Any) -> None:
    for number in (-1, -2):
        rows.write("DELETE FROM sales WHERE number = :number", number=number)
    # psycopg ends the pipeline of an `executemany` with a Flush message, which stops the server's limit for idle
    # transactions. It leaves the message out if the server has already answered, as on a busy machine. So send one.
    connection = await (await rows.connection()).get_raw_connection()
    connection.driver_connection.pgconn.send_flush_request()
    connection.driver_connection.pgconn.flush()
    freeze()


in_a_batch = partial(run_to_the_head, then=lambda _: freeze())
after_a_write = partial(run_to_the_head, then=flush_and_freeze)


async def is_named_and_ended(trial: Trial, call: Callable[[], Awaitable[object]]) -> None:
    """Check that a call names the worker's sessions, ends them, and goes on. Each event counts once."""
    async with trial.frozen() as worker:
        sessions = trial.sessions("xact_start IS NOT NULL AND wait_event = 'ClientRead'")
        await call()
        named, *ended = trial.warnings()
        assert named.endswith("SELECT " + ", ".join(f"pg_terminate_backend({each})" for each in sessions))
        assert [int(re.findall(r"has ended PostgreSQL session (\d+)", each)[0]) for each in ended] == sessions
        assert await sales_in(trial.url) == [1, 2]
        await worker.finish()
    assert await sales_in(trial.url) == [1, 2]


@row("the row of a view on PostgreSQL", "postgres", in_a_batch, is_in_ci=True)
async def _(trial: Trial) -> None:
    await with_a_sale_to_handle(trial.url)
    await is_named_and_ended(trial, partial(catch_up, trial.url))


def limit_idle_transactions(trial: Trial) -> None:
    ((database,),) = sql(trial.url, "SELECT current_database()")
    sql(trial.url, f"ALTER DATABASE {database} SET idle_in_transaction_session_timeout = '5s'")


@row("the row of a view, with a limit for idle transactions", "postgres", in_a_batch)
async def _(trial: Trial) -> None:
    await with_a_sale_to_handle(trial.url)
    limit_idle_transactions(trial)
    async with trial.frozen() as worker:
        await catch_up(trial.url)
        await worker.finish()
    assert (await sales_in(trial.url), trial.warnings()) == ([1, 2], [])


@row("the row of a view, after a pipeline that has stopped that limit", "postgres", after_a_write)
async def _(trial: Trial) -> None:
    await with_a_sale_to_handle(trial.url)
    limit_idle_transactions(trial)
    await is_named_and_ended(trial, partial(catch_up, trial.url))


@row("the table of a view, while a newer worker adds an index", "postgres", after_a_write)
@row("the row of a view, while a newer worker adds an index", "postgres", in_a_batch, is_in_ci=True)
async def _(trial: Trial) -> None:
    await with_a_sale_to_handle(trial.url)
    async with trial.frozen() as worker, waiting_for(partial(catch_up, trial.url, "sales", INDEX)) as has_started:
        await until(lambda: trial.sessions(BLOCKED))
        await catch_up(trial.url, "stock")
        assert not has_started.is_set()
        await worker.finish()
    assert await sales_in(trial.url) == [1, 2]


@row("the table of a view that a newer worker must alter", "postgres", after_a_write)
async def _(trial: Trial) -> None:
    await with_a_sale_to_handle(trial.url)
    await is_named_and_ended(trial, partial(catch_up, trial.url, "sales", INDEX))


async def opening_a_view(place: Place) -> None:
    @event.listens_for(Engine, "after_cursor_execute")
    def after(_connection, _cursor, statement, *_):
        if "stock" in statement:
            freeze()

    with pytest.raises(Exception, match=r"terminating connection|closed the connection"):
        await catch_up(place.url, "stock")


@row("the lock for the definitions of views", "postgres", opening_a_view)
async def _(trial: Trial) -> None:
    await with_a_sale_to_handle(trial.url)
    await is_named_and_ended(trial, partial(catch_up, trial.url))


@row("a rebuild on PostgreSQL", "postgres", partial(after_a_write, version=2))
async def _(trial: Trial) -> None:
    await with_a_sale_to_handle(trial.url)
    await is_named_and_ended(trial, partial(catch_up, trial.url, version=2))


@row("the row of a view that another worker has rebuilt", "postgres", in_a_batch)
async def _(trial: Trial) -> None:
    await with_a_sale_to_handle(trial.url)
    await is_named_and_ended(trial, partial(catch_up, trial.url, version=2))


@row("a view on SQLite", "sqlite", in_a_batch)
async def _(trial: Trial) -> None:
    await with_a_sale_to_handle(trial.url)
    async with viewing(trial.url) as sales, trial.frozen() as worker, sales.running():
        await until(trial.warnings)
        assert "locked" in trial.warnings()[0]
        await worker.finish()
        await sales.wait_for(2)
    assert await sales_in(trial.url) == [1, 2]


# Nodes


async def count(url: str, then: Callable[[Node], Awaitable[None]] | None = None) -> int:
    async with Node.open(url, replica_id="a") as node:
        await node.replicator.update("visits", GCounter, GCounter.increment)
        if then is not None:
            await then(node)
        return (await node.replicator.get("visits", GCounter)).value


async def freeze_and_count(node: Node) -> None:
    freeze()
    await node.replicator.update("visits", GCounter, GCounter.increment)


async def running_a_node(place: Place) -> None:
    try:
        await count(place.url, freeze_and_count)
    except* JournalBusyError:
        place.note("fenced off")


@row("a node on PostgreSQL", "postgres", running_a_node)
@row("a node on SQLite", "sqlite", running_a_node)
async def _(trial: Trial) -> None:
    async with trial.frozen() as worker:
        with pytest.raises(JournalBusyError, match="another node"):
            await count(trial.url)
        await worker.finish()
    assert (await count(trial.url), trial.place.effects()) == (3, [])


@row("a node on NATS", "nats", running_a_node)
async def _(trial: Trial) -> None:
    async with trial.frozen() as worker:
        assert await count(trial.url) == 2
        await worker.finish()
    assert (await count(trial.url), trial.place.effects()) == (3, ["fenced off"])


async def stand_for_election(place: Place, name: str, then: Callable[[], None] = nothing) -> None:
    has_ended = anyio.Event()

    @asynccontextmanager
    async def opened() -> AsyncIterator[web.Application]:
        then()
        place.note(name)
        has_ended.set()
        yield web.Application()

    await serve_when_elected(place.folder / "s" / "s", opened, has_ended)


@row("the election of a shared node", "sqlite", partial(stand_for_election, name="frozen", then=freeze))
async def _(trial: Trial) -> None:
    async with trial.frozen() as worker, waiting_for(partial(stand_for_election, trial.place, "other")) as is_elected:
        assert not await is_set_within(is_elected, 20)
        worker.process.kill()
    assert trial.place.effects() == ["other"]


# Leases that expire


def takeover(name: str, make: Callable[..., Any], effects: list[str], *, is_in_ci: bool = False) -> None:
    """Add a row for work that another worker takes over. The thawed worker finishes its call, and begins no other.

    Args:
        name: the lease.
        make: takes a journal and a function to call with the number of each sale; returns what has `running`.
        effects: those calls, in their order.
        is_in_ci: whether CI runs the row.
    """

    async def holder(place: Place) -> None:
        def call(number: int) -> None:
            freeze()
            place.note(f"thawed {number}")

        async with Journal.open(place.url) as journal, (await make(journal, call)).running():
            await until(lambda: "thawed 1" in place.effects())

    @row(name, "postgres", holder, is_in_ci=is_in_ci)
    async def _(trial: Trial) -> None:
        place = trial.place
        async with Journal.open(trial.url) as journal:
            await sell(journal, 1, 2)
            async with trial.frozen() as worker:
                # The worker may have frozen with the journal's lock as well, which only adds some seconds.
                async with (await make(journal, lambda number: place.note(f"other {number}"))).running():
                    await until(lambda: place.effects() == effects[:-1])
                await worker.finish()
            assert place.effects() == effects
            assert await sold_in(journal, "shipped") in ([], [1, 2])


async def mails(journal: Journal, call: Callable[[int], None], **options: Any) -> Projection:
    projection = Projection("mails", journal, AtLeastOnce(None, JournalOffsets(journal)), **options)
    projection.on(Sold)(lambda record, _: call(record.data.number))
    return projection


async def jobs(journal: Journal, call: Callable[[int], None]) -> Scheduler:
    async def report(_run: object) -> None:
        call(1)

    scheduler = Scheduler(journal, "jobs", {"report": report}, lease_seconds=2)
    if await scheduler.job("report") is None:
        await scheduler.schedule("report", "report", Once(datetime.now(UTC)))
    return scheduler


@dataclass(frozen=True)
class Ship:
    number: int


def shipping(journal: Journal, call: Callable[[int], None]) -> dict[str, Any]:
    repository = Repository(journal, Decider(0, lambda ship, _: Sold(ship.number), lambda count, _: count + 1), Sold)

    async def deliver(stream_id: str, command: Ship, **options: Any) -> object:
        call(command.number)
        return await repository.execute(stream_id, command, **options)

    return {"events": Sold, "commands": Ship, "deliver": deliver, "prefix": "till"}


async def processes(journal: Journal, call: Callable[[int], None]) -> ProcessManager:
    def react(_state: int, sold: Sold) -> list[Any]:
        return [Send(Ship(sold.number), to="shipped"), *([Complete()] if sold.number == 2 else [])]

    process = Process(0, lambda _: "all", react, lambda state, _: state)
    return ProcessManager(journal, "shipping", process, **shipping(journal, call))


async def receptor(journal: Journal, call: Callable[[int], None]) -> Receptor:
    return Receptor(
        journal, "shipping", lambda record: Send(Ship(record.data.number), to="shipped"), **shipping(journal, call)
    )


async def workflows(journal: Journal, call: Callable[[int], None]) -> Workflows:
    async def ship(number: int) -> None:
        call(number)

    async def order(run: WorkflowRun) -> None:
        for number in (1, 2):
            await run.step(ship, number)

    orders = Workflows(journal, "orders", {"order": order})
    await orders.start("1", order)
    return orders


BOTH_AGAIN = ["other 1", "other 2", "thawed 1"]
takeover("the turn of a projection with AtLeastOnce", mails, BOTH_AGAIN)
takeover("partitions", partial(mails, partitions=4), BOTH_AGAIN)
takeover("the run of a job", jobs, ["other 1", "thawed 1"], is_in_ci=True)
takeover("a process of a process manager", processes, BOTH_AGAIN)
takeover("a workflow", workflows, BOTH_AGAIN)
takeover("the turn of a receptor", receptor, BOTH_AGAIN)


async def retrying(place: Place) -> None:
    def call(number: int) -> None:
        if not place.effects():
            place.note("failed")
            raise ValueError("no such address")
        if number == 1:
            freeze()
            raise ValueError("no such address")
        place.note(f"thawed {number}")

    async with Journal.open(place.url) as journal, (await mails(journal, call, attempts=1)).running():
        await until((events := ParkedEvents(journal)).all)
        await events.retry(*await events.all())
        await until(lambda: "thawed 2" in place.effects())


@row("an attempt at a parked event", "postgres", retrying)
async def _(trial: Trial) -> None:
    async with Journal.open(trial.url) as journal:
        await sell(journal, 1, 2)
        async with trial.frozen() as worker:
            await (events := ParkedEvents(journal)).skip(*await events.all())
            await worker.finish()
        assert (trial.place.effects(), await events.all()) == (["failed", "thawed 2"], [])


async def drain(place: Place) -> None:
    async with Journal.open(place.url) as journal:
        await Outbox(Sold).relay(journal, place.folder / "application.db").catch_up()


async def relaying(place: Place) -> None:
    freeze_before(Table, "delete")  # the journal has the rows, and the outbox still has them too
    await drain(place)


@row("the turn of a relay", "sqlite", relaying)
async def _(trial: Trial) -> None:
    def add(number: int) -> None:
        with closing(sqlite3.connect(trial.place.folder / "application.db")) as connection, connection:
            Outbox(Sold).create_table(connection)
            Outbox(Sold).add(connection, "till", Sold(number))

    add(1)
    async with trial.frozen() as worker:
        add(2)
        await drain(trial.place)
        await worker.finish()
    async with Journal.open(trial.url) as journal:
        assert await sold_in(journal) == [1, 2]


async def fire(place: Place) -> None:
    async with Journal.open(place.url) as journal, (timers := Timers(journal, "timers")).running():
        await timers.fired().take(1).run_collect()


async def firing(place: Place) -> None:
    freeze_before(Timers, "_fire")
    await fire(place)


# Not on SQLite: the worker may be saving its checkpoint as it freezes, and would then lock the whole file.
@row("a timer that is due", "postgres", firing)
async def _(trial: Trial) -> None:
    async with Journal.open(trial.url) as journal:
        await Timers(journal, "timers").set("reminder", after=timedelta(0))
        before = await journal.head()
        async with trial.frozen() as worker:
            await fire(trial.place)
            await worker.finish()
        assert await journal.head() == before + 1
