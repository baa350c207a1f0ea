"""Every part that has a connection to PostgreSQL, in each way to give it one. Add a new part to `PARTS`."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any

import anyio
from sqlalchemy import create_engine, event
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.pool import NullPool

from calliope import Journal
from calliope import event as named
from calliope.domain import Outbox, Projection
from calliope.domain.reacting.outages import Outages
from calliope.domain.sql_view import SqlView
from tests.integration.reaching.places import PATIENCE_SECONDS, Place

DRIVERS = [each for each in ("psycopg", "psycopg2", "asyncpg") if find_spec(each)]

SOLD = "CREATE TABLE IF NOT EXISTS sold (product TEXT)"


@named("reaching-placed")
@dataclass(frozen=True)
class Placed:
    product: str


OUTBOX = Outbox(Placed)


@dataclass
class Part:
    """An open part.

    Attributes:
        write: returns when the part has stored a text. It waits during outages, and raises all other errors.
        read: returns the stored texts.
        table: a table that each write changes.
    """

    write: Callable[[str], Awaitable[object]]
    read: Callable[[], Awaitable[list[str]]]
    table: str


def add(place: Place, product: str | None) -> None:
    """Add a row to the outbox, as the application does; with None, only create the outbox."""
    engine = create_engine(
        place.operators_url.replace("postgresql", "postgresql+psycopg2"), poolclass=NullPool, client_encoding="utf8"
    )
    with engine.begin() as connection:
        if product is None:
            OUTBOX.create_table(connection)
        else:
            OUTBOX.add(connection, "örders", Placed(product))


async def products(journal: Journal) -> list[str]:
    return [each.product for each in await journal.event_stream("örders", Placed).query().run_collect()]


def sales(journal: Journal, view: SqlView) -> Projection[Any]:
    projection = Projection("sold", journal, view, attempts=1)
    projection.on(Placed)(lambda record, rows: rows.write("INSERT INTO sold VALUES (:p)", p=record.data.product))
    return projection


@asynccontextmanager
async def journal_in(place: Place) -> AsyncIterator[Part]:
    async with Journal.open(place.url()) as journal:
        stream = journal.event_stream("örders", Placed)
        yield Part(
            lambda text: Outages("a writer").through(lambda: stream.persist(Placed(text), event_id=text)),
            partial(products, journal),
            "orders.event",
        )


@asynccontextmanager
async def keys_in(place: Place) -> AsyncIterator[Part]:
    keys = import_module("calliope.personal.postgres_keys").PostgresKeys(place.url())

    async def read() -> list[str]:
        return sorted(await anyio.to_thread.run_sync(keys.subjects))

    try:
        yield Part(
            lambda text: Outages("a writer").through(lambda: anyio.to_thread.run_sync(keys.keys_of, [text])),
            read,
            "orders.key",
        )
    finally:
        keys.close()


@asynccontextmanager
async def view_in(place: Place, way: str, driver: str) -> AsyncIterator[Part]:
    async with (
        given(place, way, driver) as database,
        Journal.open("memory://") as journal,
        SqlView(database, SOLD) as view,
        (projection := sales(journal, view)).running(),
    ):

        async def write(text: str) -> None:
            written = await journal.event_stream("örders", Placed).persist(Placed(text))
            await projection.wait_for(written.position, timeout=PATIENCE_SECONDS)

        async def read() -> list[str]:
            rows = await Outages("a reader").through(lambda: view.fetch("SELECT product FROM sold ORDER BY 1"))
            return [product for (product,) in rows]

        yield Part(write, read, "sold")


@asynccontextmanager
async def relay_in(place: Place, way: str, driver: str) -> AsyncIterator[Part]:
    add(place, None)
    async with (
        given(place, way, driver) as database,
        Journal.open("memory://") as journal,
        OUTBOX.relay(journal, database, poll_seconds=0.02).running(),
    ):

        async def write(text: str) -> None:
            add(place, text)
            with anyio.fail_after(PATIENCE_SECONDS):
                while text not in await products(journal):  # noqa: ASYNC110 - also waits for a journal that is away
                    await anyio.sleep(0.01)

        yield Part(write, partial(products, journal), "calliope_outbox_state")


@asynccontextmanager
async def given(place: Place, way: str, driver: str) -> AsyncIterator[object]:
    """Provide the database as the application passes it. An engine gets its role from a listener."""
    if way == "url":
        yield place.url(driver)
        return
    hosts = [str(each) for each in place.hosts]
    arguments: dict[str, Any] = {"host": hosts, "target_session_attrs": "read-write"} if len(hosts) > 1 else {}
    arguments["host"] = hosts if driver == "asyncpg" else ",".join(hosts)
    if driver == "psycopg":  # SQLAlchemy cannot use it with SQL_ASCII otherwise
        arguments["client_encoding"] = "utf8"
    create = create_engine if way == "engine" else create_async_engine
    engine: Any = create(f"postgresql+{driver}://today@/{place.name}", connect_args=arguments)

    @event.listens_for(getattr(engine, "sync_engine", engine), "connect")
    def assume_role(connection: Any, _record: object) -> None:
        connection.cursor().execute("SET ROLE owner")
        connection.commit()

    try:
        yield engine
    finally:
        if way == "engine":
            engine.dispose()
        else:
            await engine.dispose()


WAYS = [
    (way, driver)
    for driver in DRIVERS
    for way in ("url", "engine", "async engine")
    if (way, driver) not in {("engine", "asyncpg"), ("async engine", "psycopg2")}
]

PARTS: dict[str, Callable[[Place], AbstractAsyncContextManager[Part]]] = {
    **({"journal": journal_in, "keys": keys_in} if "psycopg" in DRIVERS else {}),
    **{f"view-{way}-{driver}": partial(view_in, way=way, driver=driver) for way, driver in WAYS},
    **{f"relay-{way}-{driver}": partial(relay_in, way=way, driver=driver) for way, driver in WAYS},
}
