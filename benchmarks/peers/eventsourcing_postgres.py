"""`eventsourcing`'s recorder for PostgreSQL: stored events inserted by many threads."""

import asyncio
import time
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from importlib.metadata import version
from uuid import uuid4

import psycopg
from eventsourcing.application import Application
from eventsourcing.persistence import StoredEvent
from eventsourcing.postgres import PostgresApplicationRecorder, PostgresDatastore
from psycopg.conninfo import conninfo_to_dict

from benchmarks.helpers.fleet import Call
from benchmarks.helpers.ordering import PAYLOAD, item
from benchmarks.peers.eventsourcing_peer import Order

THREADS = 16
LIBRARY = f"eventsourcing {version('eventsourcing')}"
NAME = f"{LIBRARY}: insert_events from {THREADS} threads"


def datastore_at(url: str) -> PostgresDatastore:
    """Return a pool with a connection for each thread."""
    given = conninfo_to_dict(url)
    return PostgresDatastore(
        dbname=str(given.get("dbname", "postgres")),
        host=str(given.get("host", "")),
        port=str(given.get("port", 5432)),
        user=str(given.get("user", "postgres")),
        password=str(given.get("password", "")),
        pool_size=THREADS,
    )


def append(url: str, payload: bytes, count: int) -> float:
    """Insert events, one per call, each thread into a stream of its own; return events per second."""
    with datastore_at(url) as datastore, ThreadPoolExecutor(THREADS) as pool:
        recorder = PostgresApplicationRecorder(datastore, events_table_name=f"events_{uuid4().hex[:8]}")
        recorder.create_table()
        each = -(-count // THREADS)

        def work(_: int) -> None:
            order_id = uuid4()
            for number in range(1, each + 1):
                recorder.insert_events([StoredEvent(order_id, number, "orders:ItemAdded", payload)])

        began = time.perf_counter()
        list(pool.map(work, range(THREADS)))
        return each * THREADS / (time.perf_counter() - began)


@asynccontextmanager
async def recording(url: str, schema: str) -> AsyncIterator[Call]:
    """Open a worker that inserts ready-made events, in a thread of its own."""
    loop, order_id = asyncio.get_running_loop(), uuid4()
    with closing(_application(url, schema)) as application, ThreadPoolExecutor(1) as thread:
        yield lambda number: loop.run_in_executor(
            thread, application.recorder.insert_events, [StoredEvent(order_id, number, "orders:ItemAdded", PAYLOAD)]
        )


@asynccontextmanager
async def saving(url: str, schema: str) -> AsyncIterator[Call]:
    """Open a worker that keeps an aggregate in memory and saves it after each command, in a thread of its own."""
    loop, order = asyncio.get_running_loop(), Order()

    def execute(number: int) -> None:
        added = item(number)
        order.add_item(added.sku, added.quantity, added.price_cents)
        application.save(order)

    with closing(_application(url, schema)) as application, ThreadPoolExecutor(1) as thread:
        yield lambda number: loop.run_in_executor(thread, execute, number)


def _application(url: str, schema: str) -> Application:
    """Return an application with one connection. Only the first one in a schema creates the table."""
    with psycopg.connect(url, autocommit=True) as connection:
        has_table = connection.execute("SELECT 1 FROM pg_tables WHERE schemaname = %s", (schema,)).fetchall()
    given = {f"POSTGRES_{name.upper()}": str(value) for name, value in conninfo_to_dict(url).items()}
    return Application(
        env={
            "PERSISTENCE_MODULE": "eventsourcing.postgres",
            "CREATE_TABLE": "no" if has_table else "yes",
            "POSTGRES_PASSWORD": "unused",
            "POSTGRES_SCHEMA": schema,
            "POSTGRES_POOL_SIZE": "1",
            **given,
        }
    )
