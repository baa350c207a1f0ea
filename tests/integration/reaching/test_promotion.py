"""A standby is promoted under each kind of part, while the old primary still answers. Add a new kind to `KINDS`."""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from math import inf
from typing import Annotated

import anyio
import pytest
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.pool import NullPool

from calliope import Journal
from calliope import event as named
from calliope.domain.sql_view import SqlView
from calliope.personal import Personal
from calliope.stores.postgres.client import failover_watch, following, takeover
from calliope.stores.postgres.client.plain import PlainConnection
from tests.helpers.folders import temporary_files_in_memory
from tests.helpers.switchboard import switchboard
from tests.helpers.waiting import until
from tests.integration.reaching.parts import OUTBOX, PARTS, SOLD, WAYS, Placed, add, given, products, sales
from tests.integration.reaching.places import (
    PATIENCE_SECONDS,
    SOCKET,
    Pair,
    Place,
    lead,
    pair_of_servers,
    sql,
    wait_until_copied,
)

psycopg = pytest.importorskip("psycopg")
psycopg_pool = pytest.importorskip("psycopg_pool")

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


@named("reaching-registered")
@dataclass
class Registered:
    customer_id: str
    email: Annotated[str | None, Personal("customer_id")]


class Cluster(Place):
    """A database on a primary and its standby, behind a proxy or under a URL that names both."""

    def __init__(self, pair: Pair, address: str) -> None:
        super().__init__(pair)
        self.pair, self._door = pair, lead(pair.primary.folder.with_name("door"), pair.primary)
        self.hosts = [self._door] if address == "proxy" else [pair.primary.folder, pair.standby.folder]

    async def promote(self) -> None:
        await wait_until_copied(self.pair)
        sql(self.pair.standby.url, "SELECT pg_promote()")
        lead(self._door, self.pair.standby)
        self.server = self.pair.standby

    async def synchronise(self) -> None:
        """Let the primary wait for the standby. After the promotion, its commits hang."""
        for statement in ("ALTER SYSTEM SET synchronous_standby_names TO '*'", "SELECT pg_reload_conf()"):
            sql(self.pair.primary.url, statement)
        await until(lambda: sql(self.pair.primary.url, "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"))

    @property
    def direct_url(self) -> str:
        """The URL of the present primary. Its journals tell those of `url` nothing, like another process."""
        return f"{self.operators_url}&schema=orders"

    async def order_elsewhere(self, product: str) -> None:
        async with Journal.open(self.direct_url) as other:
            await order(other, product)


async def order(journal: Journal, product: str) -> None:
    await journal.event_stream("örders", Placed).persist(Placed(product))


async def comes_to_return(expected: object, read: Callable[[], Awaitable[object]]) -> None:
    while await read() != expected:  # noqa: ASYNC110 - nothing announces a move
        await anyio.sleep(0.05)


async def waiting_writers(cluster: Cluster) -> None:
    """Only one of them gets the lock on the old primary. The others hear lock timeouts, so they are never silent."""
    await cluster.synchronise()
    async with AsyncExitStack() as stack:
        journals = [await stack.enter_async_context(Journal.open(cluster.url())) for _ in range(3)]
        await order(journals[0], "old")
        await cluster.promote()
        async with anyio.create_task_group() as tasks:
            for journal in journals:
                tasks.start_soon(order, journal, "new")
        assert await products(journals[0]) == ["old", "new", "new", "new"]


async def acknowledged_writer(cluster: Cluster) -> None:
    """The old primary waits for no standby, so it goes on acknowledging writes."""
    async with Journal.open(cluster.url()) as journal:
        await cluster.promote()
        while not cluster.sql("SELECT 1 FROM orders.event"):
            await order(journal, "any")
            await anyio.sleep(0.05)


async def query(cluster: Cluster) -> None:
    await cluster.order_elsewhere("old")
    async with Journal.open(cluster.url(), read_only=True) as journal:
        assert await products(journal) == ["old"]
        await cluster.promote()
        await cluster.order_elsewhere("new")
        await comes_to_return(["old", "new"], partial(products, journal))


async def live_query(cluster: Cluster) -> None:
    await cluster.order_elsewhere("old")
    async with Journal.open(cluster.url()) as journal:
        seen = []
        async for placed in journal.event_stream("örders", Placed).live_query().take(2):
            seen.append(placed.product)
            if seen == ["old"]:
                await cluster.promote()
                await cluster.order_elsewhere("new")
        assert seen == ["old", "new"]


async def projection(cluster: Cluster) -> None:
    """Its view must move too: the rows are read directly from the new primary."""
    await cluster.synchronise()
    async with Journal.open(cluster.url()) as journal, SqlView(cluster.url(), SOLD) as view:
        await order(journal, "old")
        async with (filling := sales(journal, view)).running():
            await filling.wait_for(1)
            await cluster.promote()
            await cluster.order_elsewhere("new")
            await until(lambda: cluster.sql("TABLE sold") == [("old",), ("new",)])


async def key_store(cluster: Cluster) -> None:
    """The journal is elsewhere, so the key store must notice the failover by itself."""
    keys = cluster.url().replace("schema=orders", "schema=public")
    async with Journal.open("memory://", keys=keys) as journal:
        customers = journal.event_stream("customers", Registered)
        await customers.persist(Registered("17", "someone@example.org"))
        assert await customers.query().run_collect() == [Registered("17", "someone@example.org")]
        await cluster.promote()
        cluster.sql("UPDATE key SET subject = NULL, secret = NULL")
        await comes_to_return([Registered("17", None)], customers.query().run_collect)


async def new_journal(cluster: Cluster) -> None:
    await cluster.order_elsewhere("old")
    await cluster.promote()
    await cluster.order_elsewhere("new")
    async with Journal.open(cluster.url()) as journal:
        assert await products(journal) == ["old", "new"]


async def new_view(cluster: Cluster) -> None:
    cluster.sql(SOLD)
    await cluster.promote()
    cluster.sql("INSERT INTO sold VALUES ('new')")
    async with SqlView(cluster.url(), SOLD) as view:
        assert await view.fetch("TABLE sold") == [("new",)]


async def node(cluster: Cluster) -> None:
    """A node's lock must move, or a second node could start on the new primary."""
    async with (
        Journal.open(cluster.url()) as journal,
        journal.store.held() as watch,
        anyio.create_task_group() as tasks,
    ):
        tasks.start_soon(watch)
        await cluster.promote()
        await until(lambda: cluster.sql("SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1"))
        tasks.cancel_scope.cancel()


@asynccontextmanager
async def database_of(cluster: Cluster, way: str, driver: str) -> AsyncIterator[object]:
    if driver != "psycopg_pool":
        async with given(cluster, way, driver) as database:
            yield database
        return
    conninfo = f"host={cluster.hosts[0]} user=today dbname={cluster.name} options=-crole=owner"
    if way == "engine":
        with psycopg_pool.ConnectionPool(conninfo, min_size=3, close_returns=True) as pool:
            pool.wait()
            yield create_engine("postgresql+psycopg://", poolclass=NullPool, creator=pool.getconn)
    else:
        async with psycopg_pool.AsyncConnectionPool(conninfo, min_size=3, close_returns=True, open=False) as pool:
            await pool.wait()
            yield create_async_engine("postgresql+psycopg://", poolclass=NullPool, async_creator=pool.getconn)


async def view_query(cluster: Cluster, way: str, driver: str) -> None:
    """No connection that comes back from a pool may lead the view back to the old primary."""
    async with database_of(cluster, way, driver) as database, SqlView(database, SOLD) as view:

        async def crowd(answers: list[object]) -> None:
            async def read() -> None:
                answers.append(await view.fetch("SELECT product FROM pg_sleep(0.05) LEFT JOIN sold ON true"))

            async with anyio.create_task_group() as tasks:
                for _ in range(3):
                    tasks.start_soon(read)

        await crowd([])
        await cluster.promote()
        cluster.sql("INSERT INTO sold VALUES ('new')")
        await comes_to_return([("new",)], partial(view.fetch, "TABLE sold"))
        await crowd(answers := [])
        assert answers == [[("new",)]] * 3


async def relay(cluster: Cluster, way: str, driver: str) -> None:
    add(cluster, None)
    add(cluster, "old")
    async with (
        database_of(cluster, way, driver) as database,
        Journal.open("memory://") as journal,
        OUTBOX.relay(journal, database, poll_seconds=0.02).running(),
    ):
        await until(lambda: not cluster.sql("TABLE calliope_outbox"))
        await cluster.promote()
        add(cluster, "new")
        await comes_to_return(["old", "new"], partial(products, journal))


KINDS: dict[str, Callable[[Cluster], Awaitable[None]]] = {
    **{
        kind.__name__: kind
        for kind in (waiting_writers, acknowledged_writer, query, live_query, projection, key_store, node)
    },
    **{kind.__name__: kind for kind in (new_journal, new_view)},
    **{
        f"{kind.__name__}-{way}-{driver}": partial(kind, way=way, driver=driver)
        for kind in (view_query, relay)
        for way, driver in [*WAYS, ("engine", "psycopg_pool"), ("async engine", "psycopg_pool")]
    },
}

IN_CI = {
    ("waiting_writers", "proxy"),
    ("live_query", "both hosts"),
    ("key_store", "proxy"),
    ("view_query-async engine-asyncpg", "proxy"),
    ("relay-url-psycopg2", "both hosts"),
}

ROWS = [
    pytest.param(kind, address, marks=[] if (kind, address) in IN_CI else [pytest.mark.release_check])
    for kind in KINDS
    for address in ("proxy", "both hosts")
    if address == "proxy" or "engine" not in kind  # an engine chooses among its hosts by itself
]


@pytest.fixture
def own_pair() -> Iterator[Pair]:
    with temporary_files_in_memory(), pair_of_servers() as pair:
        yield pair


@pytest.mark.parametrize(("kind", "address"), ROWS)
async def test_each_part_leaves_an_old_primary_that_still_answers(own_pair, kind, address, monkeypatch):
    monkeypatch.setattr(following, "REFRESH_SECONDS", 0.5)
    monkeypatch.setattr(following, "TRUSTED_SECONDS", 1.0)
    monkeypatch.setattr(takeover, "ASK_SECONDS", 3.5)  # as in production, longer than a wait for the lock
    with anyio.fail_after(PATIENCE_SECONDS):
        await KINDS[kind](Cluster(own_pair, address))


async def test_a_process_sees_its_own_write_on_the_new_primary_without_any_question(own_pair, monkeypatch):
    monkeypatch.setattr(following, "REFRESH_SECONDS", inf)
    monkeypatch.setattr(following, "TRUSTED_SECONDS", inf)
    cluster = Cluster(own_pair, "proxy")
    async with Journal.open(cluster.url()) as journal, SqlView(cluster.url(), SOLD) as view:
        await order(journal, "old")
        assert (await products(journal), await view.fetch("TABLE sold")) == (["old"], [])
        await cluster.promote()
        cluster.sql("INSERT INTO sold VALUES ('new')")
        writer = journal.store._writer._connection.info.backend_pid
        sql(own_pair.primary.url, f"SELECT pg_terminate_backend({writer}, 30000)")

        await order(journal, "new")
        assert (await products(journal), await view.fetch("TABLE sold")) == (["old", "new"], [("new",)])


async def test_all_parts_of_an_idle_worker_together_open_one_connection_for_each_question(pair, monkeypatch):
    assert following.REFRESH_SECONDS >= 5
    monkeypatch.setattr(following, "REFRESH_SECONDS", 0.5)
    place = Place(pair)
    add(place, None)
    with switchboard(str(pair.primary.folder / SOCKET)) as proxy:
        url = f"postgresql://postgres@{proxy.address}/{place.name}?sslmode=disable"
        engine = create_async_engine(url.replace("postgresql", "postgresql+psycopg"))
        async with (
            Journal.open(url, keys=url) as journal,
            Journal.open(f"{url}&schema=orders&application_name=other"),
            SqlView(url, SOLD) as view,
            SqlView(engine, "CREATE TABLE IF NOT EXISTS other (n INTEGER)") as other,
            sales(journal, view).running(),
            OUTBOX.relay(journal, url.replace("postgresql", "postgresql+psycopg2"), poll_seconds=0.02).running(),
        ):
            customers = journal.event_stream("customers", Registered)
            await customers.persist(Registered("17", "someone@example.org"))

            async def poll_until(accepted: int) -> None:
                with anyio.fail_after(PATIENCE_SECONDS):
                    while proxy.accepted < accepted:
                        await customers.query().run_collect()
                        await view.fetch("TABLE sold")
                        await other.fetch("TABLE other")
                        await anyio.sleep(0.05)

            def kept() -> set[object]:
                sessions = f"SELECT pid FROM pg_stat_activity WHERE datname = '{place.name}' AND query !~ 'postmaster'"
                return set(sql(pair.primary.url, sessions))

            while True:  # the pools may still grow at first
                sessions, began, before = kept(), time.monotonic(), proxy.accepted
                await poll_until(before + 6)
                seconds, opened = time.monotonic() - began, proxy.accepted - before
                if kept() <= sessions:
                    break
            assert opened <= seconds / following.REFRESH_SECONDS + 2  # one may be on its way at each end
        await engine.dispose()


async def test_open_connections_go_on_while_the_server_accepts_no_new_one(pair, monkeypatch):
    place = Place(pair)
    async with AsyncExitStack() as stack:
        parts = [await stack.enter_async_context(PARTS[name](place)) for name in ("journal", "keys")]
        view = await stack.enter_async_context(SqlView(place.url(), SOLD))
        for part in parts:
            await part.write("first")
            await part.read()
        monkeypatch.setattr(following, "REFRESH_SECONDS", 0.05)
        monkeypatch.setattr(following, "TRUSTED_SECONDS", 0.1)
        sql(pair.primary.url, "ALTER ROLE today NOLOGIN")
        stack.callback(sql, pair.primary.url, "ALTER ROLE today LOGIN")
        refused = place.logged("not permitted to log in")
        await until(lambda: place.logged("not permitted to log in") > refused + 2)

        with anyio.fail_after(PATIENCE_SECONDS):
            for part in parts:
                await part.write("second")
                assert await part.read() == ["first", "second"]
            assert await view.fetch("TABLE sold") == []


@pytest.mark.release_check
async def test_behind_a_pooler_a_slow_statement_on_the_new_primary_is_spared(own_pair, monkeypatch):
    """The pooler has moved a connection, and its statement has begun before the process knew of the failover."""
    monkeypatch.setattr(following, "REFRESH_SECONDS", inf)
    monkeypatch.setattr(following, "TRUSTED_SECONDS", inf)
    monkeypatch.setattr(takeover, "SUSPECT_SECONDS", 0.6)
    monkeypatch.setattr(takeover, "ASK_SECONDS", 0.7)
    looks, look = [], failover_watch._has_slow_statement

    async def look_and_note(probe: PlainConnection) -> bool:
        looks.append(await look(probe))
        return looks[-1]

    monkeypatch.setattr(failover_watch, "_has_slow_statement", look_and_note)
    cluster, answers = Cluster(own_pair, "proxy"), []
    pgbouncer = import_module("tests.helpers.pgbouncer").pgbouncer
    with pgbouncer(f"postgresql://postgres@/postgres?host={cluster.hosts[0]}", size=6) as url:
        async with SqlView(url, SOLD) as view:

            async def read() -> None:
                answers.append(await view.fetch("TABLE sold"))

            await cluster.promote()
            sql(url.replace("/pooled", "/pgbouncer"), "RECONNECT")
            async with anyio.create_task_group() as tasks:
                with psycopg.connect(own_pair.standby.url) as operator:
                    operator.execute("LOCK TABLE sold")
                    tasks.start_soon(read)
                    await until(lambda: len(looks) == 2)
    assert (looks[:2], answers) == ([True, True], [[]])
