"""Synchronous programs fork, end without closing anything, and are stopped by signals."""

import signal
import subprocess
import sys

import pytest

from calliope import UntypedEvent
from calliope.synchronous import SyncJournal
from tests.helpers.postgres import new_schema, url_of_schema

START = """
import asyncio, atexit, os, signal, sys, threading, warnings
from contextlib import ExitStack
from dataclasses import dataclass
from calliope import Journal
from calliope.domain import InMemory, Projection
from calliope.synchronous import SyncJournal, background_loop

warnings.filterwarnings("ignore", ".*multi-threaded.*")

@dataclass
class Paid:
    amount: int

PAID = Paid(30)
journal = SyncJournal.open("shop.db", keys="keys.db")
till = journal.event_stream("till", Paid)

def view(journal):
    projection = Projection("view", journal, InMemory(list))
    projection.on(Paid)(lambda record, view: None)
    return projection
"""


def output_of(program, folder):
    done = subprocess.run(
        [sys.executable, "-c", START + program], cwd=folder, capture_output=True, text=True, timeout=120
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def events_in(folder):
    with SyncJournal.open(folder / "shop.db") as journal:
        return journal.event_stream("till", UntypedEvent).version()


def test_a_child_keeps_what_it_writes_after_its_parent_has_closed_the_file(tmp_path):
    program = """
till.persist(PAID)
(from_child, to_parent), (from_parent, to_child) = os.pipe(), os.pipe()
if not os.fork():
    till.persist(PAID)
    os.write(to_parent, b".")
    os.read(from_parent, 1)
    print(till.persist(PAID).sequence_number, flush=True)
    os._exit(0)
os.close(to_parent)
os.read(from_child, 1)
till.persist(PAID)
journal.close()
os.write(to_child, b".")
os.wait()
"""
    assert output_of(program, tmp_path) == "4\n"
    assert events_in(tmp_path) == 4


def test_a_child_that_ends_normally_leaves_the_journal_of_its_parent_alone(tmp_path):
    program = """
with journal, journal.running(view):
    live = till.live_query()
    till.persist(PAID)
    next(live)
    if not os.fork():
        sys.exit()
    os.wait()
    till.persist(PAID)
    print(next(live).amount)
"""
    assert output_of(program, tmp_path) == "30\n"


def test_a_child_refuses_what_it_cannot_use(tmp_path):
    program = """
from pathlib import Path
from calliope.stores.sqlite.connection import connected

memory = SyncJournal.open("memory://")
memory.head(), journal.head()
writing = connected(Path("shop.db"), None)
writing.execute("BEGIN IMMEDIATE")
with background_loop() as bridge:
    if not os.fork():
        for call in (memory.head, journal.head, lambda: bridge.call(asyncio.sleep, 0)):
            try:
                call()
            except Exception as error:
                print(type(error).__name__, "fork" in str(error))
        sys.exit()
    os.wait()
writing.close()
"""
    assert output_of(program, tmp_path) == "JournalClosedError True\nStorageError True\nRuntimeError True\n"


@pytest.mark.parametrize(
    "program",
    [
        "atexit.register(till.persist, PAID)\nlive = till.live_query()\nkept = journal.running(view)\nkept.__enter__()",
        """
kept = ExitStack()
bridge = kept.enter_context(background_loop())
till = kept.enter_context(bridge.entered(Journal.open("shop.db"))).event_stream("till", Paid)
bridge.call(till.persist, PAID)
live = bridge.iterate(till.live_query())
next(live)
""",
    ],
    ids=["journal", "bridge"],
)
def test_a_program_that_closes_nothing_ends_and_closes_its_file(tmp_path, program):
    assert output_of(program, tmp_path) == ""
    assert not (tmp_path / "shop.db-wal").exists()
    assert events_in(tmp_path) == 1


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_worker_finishes_its_event_after_a_signal(tmp_path, number):
    program = f"""
def slow(journal):
    projection = Projection("view", journal, InMemory(list))

    @projection.on(Paid)
    async def handle(record, view):
        signal.raise_signal({number.value})  # this does not wake the main thread
        await asyncio.sleep(0.2)
        print("handled")

    return projection

till.persist(PAID)
journal.run_until_stopped(slow)
print("stopped")
"""
    assert output_of(program, tmp_path) == "handled\nstopped\n"


@pytest.mark.parametrize("thread", ["main_thread", "current_thread"])
def test_an_interrupted_call_is_cancelled_whichever_thread_gets_the_signal(tmp_path, thread):
    program = f"""
async def wait(journal):
    try:
        await asyncio.sleep(0.2)
        signal.pthread_kill(threading.{thread}().ident, signal.SIGINT)
        await asyncio.sleep(1000)
    finally:
        print("cancelled")

signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    journal.call(wait)
except KeyboardInterrupt:
    print(till.persist(PAID).position)
"""
    assert output_of(program, tmp_path) == "cancelled\n1\n"


SALES = """
from calliope.domain.sql_view import SqlView

def sales(journal):
    projection = Projection("sales", journal, SqlView("sales.db", "CREATE TABLE IF NOT EXISTS sale (amount)"))
    projection.on(Paid)(lambda record, rows: rows.write("INSERT INTO sale VALUES (:n)", n=record.data.amount))
    return projection

shown = journal.projection(sales)
"""


def test_each_process_opens_its_sql_view_unless_its_parent_had_it_open(tmp_path):
    program = """
def in_child():
    if not os.fork():
        try:
            shown.catch_up()
            print(shown.fetch("SELECT sum(amount) FROM sale"), flush=True)
        except Exception as error:
            print(type(error).__name__, "fork" in str(error), flush=True)
        os._exit(0)
    os.wait()

till.persist(PAID)
in_child()
with journal.running(sales):
    shown.wait_for(till.persist(PAID).position, timeout=60)
    in_child()
print(shown.fetch("SELECT count(*) FROM sale WHERE amount = :n", n=30))
"""
    assert output_of(SALES + program, tmp_path) == "[(30,)]\nStorageError True\n[(2,)]\n"
    assert not (tmp_path / "sales.db-wal").exists()  # the view was closed at the end


@pytest.mark.parametrize("store", ["KeyFile", "PostgresKeys"])
def test_a_child_does_not_share_an_open_store_of_keys(tmp_path, request, store):
    module, place = "key_file", "own.db"
    if store == "PostgresKeys":
        module, place = "postgres_keys", url_of_schema(request.getfixturevalue("postgres_url"), new_schema())
    program = f"""
from calliope.personal.{module} import {store}

keys = {store}({place!r})
if not os.fork():
    try:
        keys.keys_of(["ada"])
    except Exception as error:
        print(type(error).__name__, "fork" in str(error), flush=True)
    keys.close()
    os._exit(0)
os.wait()
print(list(keys.keys_of(["ben"])), keys.ids_of(["ada"]))
keys.close()
"""
    assert output_of(program, tmp_path) == "KeyStoreError True\n['ben'] []\n"


@pytest.mark.parametrize("name", ["shop.db", "keys.db"])
def test_a_database_of_django_is_refused_as_a_journal_and_for_keys(tmp_path, name):
    program = f"""
from django.conf import settings

settings.configure(DATABASES={{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": {name!r}}}}})
try:
    journal.head()
except Exception as error:
    print(type(error).__name__, "Django's database 'default'" in str(error))
"""
    assert output_of(program, tmp_path) == "StorageError True\n"
