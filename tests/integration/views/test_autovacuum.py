"""Autovacuum neither fails an erasure nor holds up a deployment. Here it needs hours for a table, as for a huge one.

The role is no superuser, so the server hides most facts about autovacuum from it.
"""

import secrets
from contextlib import closing
from dataclasses import dataclass

import anyio
import psycopg2
import pytest
from sqlalchemy import make_url

from calliope import Journal
from calliope.domain import Projection, SqlView
from calliope.domain.views.engines import holders, waiting
from calliope.domain.views.switching import purging
from tests.helpers.postgres import own_server
from tests.helpers.waiting import PATIENCE_SECONDS, until
from tests.integration.domain.view_engines import DRIVERS, with_driver

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio"), pytest.mark.slow]

SEATS = "CREATE TABLE IF NOT EXISTS seats (number int PRIMARY KEY, hall text)"
ROWS = "SELECT n AS number, repeat('x', 1500) AS hall FROM generate_series(1, 20000) AS n"
SLOW = "{0}autovacuum_vacuum_cost_delay = 100, {0}autovacuum_vacuum_cost_limit = 1"


@dataclass
class Opened:
    pass


class Database:
    """A new database that belongs to an ordinary role."""

    def __init__(self, url, owner, operator):
        self.url, self._owner, self._operator = url, owner, operator

    def run(self, statement):
        with self._owner.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def has_autovacuum_on(self, relation, command="VACUUM"):
        with self._operator.cursor() as cursor:
            cursor.execute(
                f"SELECT FROM pg_stat_progress_{command} WHERE datname = current_database() AND relid = ({relation})"
            )
            return cursor.rowcount > 0

    async def start_autovacuum(self, table, *, on_toast=False):
        relation = f"SELECT {'reltoastrelid' if on_toast else 'oid'} FROM pg_class WHERE relname = '{table}'"
        await until(lambda: self.has_autovacuum_on(relation))


def connected(url):
    connection = psycopg2.connect(url)
    connection.autocommit = True
    return closing(connection)


@pytest.fixture(scope="module")
def server_url():
    with own_server() as server:
        with connected(server.url) as operator, operator.cursor() as cursor:
            for setting in ("autovacuum_naptime = 1", "fsync = off"):
                cursor.execute(f"ALTER SYSTEM SET {setting}")
            cursor.execute("CREATE ROLE shop LOGIN; SELECT pg_reload_conf()")
        yield server.url


@pytest.fixture(params=DRIVERS)
def database(request, server_url):
    name = f"shop_{secrets.token_hex(4)}"
    url = make_url(server_url).set(database=name)
    own_url = url.set(username="shop").render_as_string()
    with connected(server_url) as first, first.cursor() as cursor:
        cursor.execute(f"CREATE DATABASE {name} OWNER shop")
        with connected(own_url) as owner, connected(url.render_as_string()) as operator:
            yield Database(with_driver(own_url, request.param), owner, operator)
        cursor.execute(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.fixture
async def deploy(database):
    async def deploy(*definitions, version=1):
        with anyio.fail_after(PATIENCE_SECONDS):
            async with SqlView(database.url, *definitions) as view:
                seats = Projection("seats", journal, view, version=version)
                seats.on(Opened)(lambda _, rows: rows.write("INSERT INTO seats (number) VALUES (0)"))
                await seats.catch_up()

    async with Journal.open("memory://") as journal:
        await journal.event_stream("hall", Opened).persist(Opened())
        await deploy(SEATS)
        yield deploy


async def erase(database):
    with anyio.fail_after(PATIENCE_SECONDS):
        async with SqlView(database.url, SEATS) as view:
            await view._erase_deleted()


@pytest.mark.parametrize("place", ["the table", "its long values", "a table that it refers to"])
async def test_a_switch_ends_autovacuum(database, deploy, caplog, place):
    if place == "the table":
        database.run(f"ALTER TABLE seats SET ({SLOW.format('')}); INSERT INTO seats {ROWS}")
        await database.start_autovacuum("seats")
    elif place == "its long values":
        database.run(f"ALTER TABLE seats SET ({SLOW.format('toast.')}), ALTER hall SET STORAGE EXTERNAL")
        database.run(f"INSERT INTO seats {ROWS.replace('1500', '2500')}")
        await database.start_autovacuum("seats", on_toast=True)
    else:
        database.run(f"CREATE TABLE halls (number int PRIMARY KEY, hall text) WITH ({SLOW.format('')})")
        database.run("INSERT INTO halls VALUES (0); ALTER TABLE seats ADD FOREIGN KEY (number) REFERENCES halls")
        database.run(f"INSERT INTO halls {ROWS}")
        await database.start_autovacuum("halls")
    await deploy(SEATS.replace("hall text", "price int"), version=2)
    database.run("SELECT price FROM seats")
    assert "waits" not in caplog.text


async def test_a_new_index_waits_for_longer_than_deadlock_timeout(database, deploy, monkeypatch):
    monkeypatch.setattr(waiting, "STEP_SECONDS", 0.3)
    database.run(f"ALTER TABLE seats SET ({SLOW.format('')}); INSERT INTO seats {ROWS}")
    await database.start_autovacuum("seats")
    await deploy(SEATS, "CREATE INDEX IF NOT EXISTS by_hall ON seats (length(hall))")
    database.run("SELECT 'by_hall'::regclass")


async def test_autovacuum_is_not_called_frozen(database, caplog):
    async def fetch(query):
        return database.run(query)

    database.run(f"CREATE TABLE hits WITH ({SLOW.format('')}) AS {ROWS}")
    await database.start_autovacuum("hits")
    watcher = holders.Holders("the test", silent_seconds=0.5)
    await watcher.look(fetch, "relation = 'hits'::regclass")
    await anyio.sleep(0.6)
    await watcher.look(fetch, "relation = 'hits'::regclass")
    assert (watcher.include_autovacuum, caplog.messages) == (True, [])


async def test_an_erasure_does_not_wait_for_a_vacuum(database, deploy):
    database.run(f"CREATE TABLE hits WITH ({SLOW.format('')}) AS {ROWS}")
    await database.start_autovacuum("hits")
    database.run("DELETE FROM seats")
    await erase(database)


async def test_an_erasure_ends_autovacuum_on_a_materialized_view(database, deploy):
    database.run(f"CREATE MATERIALIZED VIEW report WITH ({SLOW.format('')}) AS SELECT r.* FROM seats, ({ROWS}) AS r")
    await database.start_autovacuum("report")
    await erase(database)


async def test_an_erasure_is_not_complete_while_an_automatic_analyze_keeps_the_rows(database, deploy, monkeypatch):
    monkeypatch.setattr(purging, "ANALYSIS_SECONDS", 0.1)
    database.run(f"CREATE TABLE hits WITH ({SLOW.format('')}, autovacuum_vacuum_insert_threshold = -1) AS {ROWS}")
    await until(lambda: database.has_autovacuum_on("'hits'::regclass", "ANALYZE"))
    database.run("DELETE FROM seats")
    with pytest.raises(TimeoutError, match="automatic ANALYZE"):
        await erase(database)
