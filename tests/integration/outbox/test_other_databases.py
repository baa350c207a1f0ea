"""An event is atomic only with rows of its own database. A transaction that changes only others gets a warning."""

import os
import subprocess
import sys

import pytest
from psycopg2.extensions import parse_dsn
from sqlalchemy import create_engine, insert, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from calliope.domain import Outbox
from calliope.domain.outbox import other_databases
from tests.integration.outbox.test_connections import ROOT
from tests.integration.outbox.test_sessions import Base, Order, Visit, create
from tests.outboxes import Placed

WARNING = "changed only other databases"


class Routing(Session):
    def get_bind(self, mapper=None, **options):
        return self.info["other"] if getattr(mapper, "class_", mapper) is Visit else self.bind


@pytest.fixture(autouse=True)
def _no_earlier_warning():
    other_databases._warn.cache_clear()


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.slow)])
def databases(request, folder_in_memory):
    """An outbox and two engines. Both have all tables, so the session's default bind gets the events."""
    if request.param == "sqlite":
        outbox, engines = Outbox(Placed), [create_engine(f"sqlite:///{folder_in_memory}/{each}.db") for each in "ab"]
    else:
        outbox, options = Outbox(Placed), parse_dsn(request.getfixturevalue("postgres_url"))
        options["options"] = f"-c search_path={request.getfixturevalue('table').partition('.')[0]}"
        engines = [create_engine("postgresql+psycopg2://", connect_args=options) for _ in range(2)]
    for engine in engines:
        with engine.begin() as connection:
            create(connection)
    yield outbox, *engines
    for engine in engines:
        engine.dispose()


def play(outbox, session, steps):
    for step in steps.split():
        {
            "event": lambda: outbox.add(session, "order", Placed(1)),
            "own": lambda: session.add(Order()),
            "own-sql": lambda: session.execute(text("INSERT INTO orders DEFAULT VALUES")),
            "own-read": lambda: session.scalars(select(Order)).all(),
            "other": lambda: session.add(Visit()),
            "other-sql": lambda: session.execute(insert(Visit)),
            "other-read": lambda: session.scalars(select(Visit)).all(),
            "savepoint": lambda: session.begin_nested().commit(),
            "commit": session.commit,
            "rollback": session.rollback,
        }[step]()
    session.commit()


STORIES = {
    "other event": 1,
    "event other": 1,
    "own-read other-sql event event": 1,
    "event own-read other-sql event": 1,
    "own event commit other event": 1,
    "other event commit other event": 1,  # once
    "own other event": 0,
    "other event savepoint own": 0,
    "other event own-sql": 0,
    "own-sql event other": 0,
    "other-read event other-read": 0,
    "other commit other-read event": 0,
    "event commit other own-read": 0,
    "other event rollback": 0,
}


@pytest.mark.parametrize("has_binds", [True, False])
def test_a_session_is_warned_if_it_changes_only_other_databases(databases, has_binds, caplog):
    outbox, own, other = databases
    found = {}
    for steps in STORIES:
        other_databases._warn.cache_clear()
        caplog.clear()
        with Session(own, binds={Visit: other}) if has_binds else Routing(own, info={"other": other}) as session:
            play(outbox, session, steps)
        found[steps] = caplog.text.count(WARNING)
    assert found == STORIES


def test_the_remedy_ends_the_warning(databases, caplog):
    outbox, own, other = databases
    with Session(own, binds={Visit: other}) as session, session.begin():
        session.add(Visit())
        outbox.add(session.connection(bind_arguments={"mapper": Visit}), "visit", Placed(1))
    assert not caplog.text


@pytest.mark.anyio
@pytest.mark.parametrize("steps", ["other event", "own other event"])
async def test_an_asynchronous_session_is_warned_too(steps, caplog):
    outbox, engines = Outbox(Placed), [create_async_engine("sqlite+aiosqlite://") for _ in range(2)]
    for engine, make in zip(engines, [create, Base.metadata.create_all], strict=True):
        async with engine.begin() as connection:
            await connection.run_sync(make)
    async with AsyncSession(binds={Order: engines[0], Visit: engines[1]}) as session:
        await session.run_sync(lambda inner: play(outbox, inner, steps))
    for engine in engines:
        await engine.dispose()
    assert caplog.text.count(WARNING) == STORIES[steps]


DJANGO = """
import django
from django.conf import settings
settings.configure(DATABASES={{each: {{"NAME": each + ".db", **{database}}} for each in ("default", "other")}})
django.setup()
import sys
from django.db import connection, connections, transaction
from calliope.domain import Outbox
from tests.outboxes import Placed

outbox = Outbox(Placed, table={table!r})
outbox.create_table(connection)
for each in connections.all():
    each.cursor().execute("CREATE TABLE IF NOT EXISTS {table}_orders (id INTEGER)")
for changed in (["default", "other"], ["default"], [], ["other"]):
    print(changed, file=sys.stderr)
    connections.close_all()  # as after a request
    with transaction.atomic(), transaction.atomic(using="other"):
        for alias in changed:
            connections[alias].cursor().execute("INSERT INTO {table}_orders VALUES (1)")
        outbox.add(connection, "order", Placed(1))
"""


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["sqlite3", "postgresql"])
def test_django_is_warned_if_only_another_database_has_changes(engine, request, tmp_path):
    database, table = {"ENGINE": f"django.db.backends.{engine}"}, "outbox"
    if engine == "postgresql":
        options, table = parse_dsn(request.getfixturevalue("postgres_url")), request.getfixturevalue("table")
        database |= {"NAME": options.pop("dbname"), "OPTIONS": options}
    result = subprocess.run(
        [sys.executable, "-c", DJANGO.format(database=database, table=table)],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    before, _, after = result.stderr.partition("\n['other']\n")
    assert (result.returncode, WARNING in before, WARNING in after) == (0, False, True), result.stderr
    assert "connections['other']" in after
