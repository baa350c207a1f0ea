"""Views work in an application's tests: with "memory://", and in the test database of Django's runner."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from sqlalchemy import create_engine, make_url

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.sql_view import SqlView
from tests.integration.domain.clubs import JOIN, MEMBERS, Joined, emails

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

ROOT = Path(__file__).parents[3]

TESTS = """
import asyncio
from dataclasses import dataclass

from django.db import connection, models
from django.test import TestCase, TransactionTestCase

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.sql_view import SqlView

VIEW = SqlView(connection, "CREATE TABLE IF NOT EXISTS sale (n INTEGER)")


class Sale(models.Model):
    n = models.IntegerField(primary_key=True)

    class Meta:
        app_label, db_table, managed = "shop", "sale", False


@dataclass
class Sold:
    n: int


async def project(numbers):
    async with Journal.open("memory://") as journal, VIEW as view:
        sales = Projection("sales", journal, view, batch=2)
        sales.on(Sold)(lambda record, rows: rows.write("INSERT INTO sale VALUES (:n)", n=record.data.n))
        async with sales.running():
            for n in numbers:
                reply = await journal.event_stream("till", Sold).persist(Sold(n))
                await view.fetch("SELECT n FROM sale")
            await sales.rebuild()
            await sales.wait_for(reply.position)


class Views(TransactionTestCase):
    def check(self, *numbers):
        asyncio.run(project(numbers))
        with connection.cursor() as cursor:
            cursor.execute("SELECT n FROM sale ORDER BY n")
            self.assertEqual([n for (n,) in cursor.fetchall()], list(numbers))

    def test_django_reads_the_view(self):
        self.check(*range(6))

    async def test_in_an_async_test(self):
        await project([5])
        self.assertEqual([each.n async for each in Sale.objects.all()], [5])

    def test_the_next_test_starts_anew(self):
        self.check(7)
"""

IN_A_TRANSACTION = """
class InATransaction(TestCase):
    def test_is_refused(self):
        from calliope.domain.views.engines import sqlite_driver

        sqlite_driver.LOCKED_SECONDS = 0.1
        connection.cursor().execute("CREATE TABLE other (n)")
        with self.assertRaisesRegex(Exception, "use TransactionTestCase"):
            asyncio.run(project([1]))
        sqlite_driver.LOCKED_SECONDS = 60
"""


async def test_a_view_in_memory_is_empty_at_first_can_be_rebuilt_and_leaves_nothing(tmp_path, monkeypatch):
    (folder := tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    view = SqlView("memory://", MEMBERS)
    for name in ("ada", "ben"):
        async with Journal.open("memory://", keys=tmp_path / f"{name}.db") as journal, view:
            assert await emails(view) == {}
            members = Projection("members", journal, view, version=2)
            members.on(Joined)(lambda record, rows: rows.write(JOIN, **vars(record.data)))
            await journal.event_stream("people", Joined).persist([Joined(name, name), Joined("eve", "eve")])
            await members.catch_up()
            await journal.forget("eve")
            await members.catch_up()
            async with SqlView("memory://", MEMBERS) as other:
                assert (await emails(view), await emails(other)) == ({name: name, "eve": ""}, {})
        assert list(folder.iterdir()) == []


async def test_a_synchronous_engine_stands_for_its_file(tmp_path):
    async with SqlView(create_engine(f"sqlite:///{tmp_path}/shop.db"), MEMBERS) as view:
        assert (view.path, view.can_rebuild) == (tmp_path / "shop.db", True)
    with pytest.raises(ValueError, match="'memory://' in a test"):
        SqlView(create_engine("sqlite://"), MEMBERS)


def run_tests_of_django(folder, database, tests):
    (folder / "settings.py").write_text(f"SECRET_KEY = 'x'\nDATABASES = {{'default': {database!r}}}")
    (folder / "test_views.py").write_text(tests)
    command = [sys.executable, "-m", "django", "test", "--settings", "settings", "--noinput"]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(ROOT), os.environ.get("PYTHONPATH", "")])}
    result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=100)
    assert (result.returncode, bool(re.search(r"Ran [1-9]", result.stderr))) == (0, True), result.stderr
    assert {each.name for each in folder.iterdir()} - {"__pycache__"} == {"settings.py", "test_views.py"}


@pytest.mark.parametrize("name", [None, "test.db"])
def test_a_view_is_in_djangos_test_database_in_sqlite(tmp_path, name):
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "real.db", "TEST": {"NAME": name}}
    run_tests_of_django(tmp_path, database, TESTS + ("" if name else IN_A_TRANSACTION))


def test_a_view_is_in_djangos_test_database_in_postgres(tmp_path, postgres_url):
    url = make_url(postgres_url)
    account = {
        "HOST": url.host or url.query["host"],
        "PORT": url.port or 5432,
        "USER": url.username,
        "PASSWORD": url.password,
    }
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": f"absent_{os.getpid()}", **account}
    run_tests_of_django(tmp_path, database, TESTS)
