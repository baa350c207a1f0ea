"""`SyncJournal` in programs that gevent has patched, such as the workers of `gunicorn -k gevent`."""

import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.helpers.nats import new_journal, url_of_journal
from tests.helpers.nats import server as nats_server
from tests.helpers.postgres import new_schema, url_of_schema

pytestmark = pytest.mark.slow

PATCH = "from gevent import monkey; monkey.patch_all()\n"

SITE = """
import os
from dataclasses import dataclass
import django, gevent
from django.conf import settings
from django.db import connection
from calliope import UntypedEvent
from calliope.domain import InMemory, Projection, in_thread
from calliope.synchronous import SyncJournal

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}
settings.configure(DATABASES={"default": database}, ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
django.setup()
journal = SyncJournal.open(os.environ["URL"])
till = journal.event_stream("till", UntypedEvent)

@dataclass
class Paid:
    pass

def pay():
    number = till.persist(UntypedEvent("Paid", {})).sequence_number
    return connection.cursor().execute("SELECT %s", [number]).fetchone()[0]

def view(journal):
    projection = Projection("view", journal, InMemory(list))
    @projection.on(Paid)
    @in_thread
    def handle(record, view):
        connection.cursor().execute("SELECT 1")
        os.write(1, b"%d " % os.getpid())
    return projection
"""

APPLICATION = """
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

urlpatterns = [path("", lambda request: HttpResponse(str(pay())))]
application = get_wsgi_application()
"""


def run(program, folder, url="journal.db"):
    environment = {**os.environ, "URL": url}
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=120)


def output_of(program, folder, url="journal.db"):
    done = run(PATCH + SITE + program, folder, url)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def url(request):
    if request.param == "nats":
        with nats_server() as address:
            yield url_of_journal(address, new_journal())
    elif request.param == "postgres":
        yield url_of_schema(request.getfixturevalue("postgres_url"), new_schema())
    else:
        yield "journal.db"


def test_greenlets_write_and_wait_side_by_side_and_use_django(tmp_path, url):
    program = """
reader = gevent.spawn(lambda: next(each for each in till.live_records() if each.sequence_number == 50))
handle = journal.projection(view)
with handle.running():
    writers = [gevent.spawn(pay) for _ in range(50)]
    assert sorted(each.get() for each in writers) == list(range(1, 51))
    handle.wait_for(reader.get().position)
"""
    assert len(output_of(program, tmp_path, url).split()) == 50


def test_a_timeout_cancels_the_call(tmp_path):
    program = """
import anyio
async def wait(journal):
    try:
        await anyio.sleep_forever()
    finally:
        print("cancelled")
pay()
with gevent.Timeout(0.2, False):
    journal.call(wait)
print(pay())
"""
    assert output_of(program, tmp_path) == "cancelled\n2\n"


def test_background_work_stays_in_the_parent_of_a_fork(tmp_path, postgres_url):
    program = """
handle = journal.projection(view)
with handle.running():
    handle.wait_for(pay())
    if not (child := os.fork()):
        pay(), pay()
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
    handle.wait_for(3)
print(os.getpid())
"""
    handlers = output_of(program, tmp_path, url_of_schema(postgres_url, new_schema())).split()
    assert handlers == [handlers[-1]] * 4


def test_a_worker_program_stops_at_sigterm(tmp_path):
    program = """
import signal
def stopping(journal):
    os.kill(os.getpid(), signal.SIGTERM)
    return view(journal)
journal.run_until_stopped(stopping)
print("stopped")
"""
    assert output_of(program, tmp_path) == "stopped\n"


def test_closed_journals_leave_no_descriptors(tmp_path):
    program = """
import psutil
def use():
    with SyncJournal.open("other.db") as other:
        other.head()
    while psutil.Process().num_threads() > 1:
        gevent.sleep(0.01)
    return psutil.Process().num_fds()
print(use() - max(use() for _ in range(3)))
"""
    assert output_of(program, tmp_path) == "0\n"


def test_a_journal_opens_again_after_its_block(tmp_path, url):
    program = """
for _ in range(3):
    with journal:
        print(pay())
"""
    assert output_of(program, tmp_path, url).split() == ["1", "2", "3"]


def test_no_loop_gets_a_worker_of_another_thread(tmp_path):
    program = """
import anyio
from calliope.synchronous import background_loop
thread_id = monkey.get_original("_thread", "get_ident")
async def check():
    os.write(1, b"%r " % (await anyio.to_thread.run_sync(thread_id) == thread_id()))
def take_turns():
    anyio.run(check)
    with background_loop() as first:
        first.call(check)
        with background_loop() as second:
            second.call(check)
            anyio.run(check)
        first.call(check)
    anyio.run(check)
take_turns()
if not (child := os.fork()):
    take_turns()
    os._exit(0)
os.waitpid(child, 0)
"""
    assert output_of(program, tmp_path).split() == ["True"] * 12


SECOND_JOURNAL = """
import anyio._backends._asyncio as backend, inspect
exec(inspect.getsource(backend).replace("_threadpool", "_renamed"), vars(backend))
del backend._threadpool
print(pay())
try:
    with SyncJournal.open("other.db") as other:
        print("opened")
except RuntimeError as error:
    print(error)
print(pay())
"""


def test_if_anyio_renames_its_pool_only_a_second_journal_is_refused(tmp_path):
    first, refusal, second = output_of(SECOND_JOURNAL, tmp_path).splitlines()
    assert (first, second) == ("1", "2")
    assert "a second SyncJournal or background loop would hang: this version of anyio has no" in refusal


def test_a_patch_after_the_import_is_refused_by_name(tmp_path):
    done = run(SITE + PATCH + "pay()", tmp_path)
    assert "RuntimeError: gevent patched this process after Calliope was imported" in done.stderr


def test_eventlet_gets_a_warning(tmp_path):
    program = """
import sys, types
sys.modules["eventlet.patcher"] = types.SimpleNamespace(is_monkey_patched=lambda name: name == "thread")
pay()
"""
    assert "Calliope does not support eventlet" in run(SITE + program, tmp_path).stderr


@pytest.mark.parametrize("preload", [False, True])
def test_gunicorn_serves_django_with_gevent_workers(tmp_path, preload):
    def get(_):
        with closing(HTTPConnection(*listener.getsockname(), timeout=120)) as client:
            client.request("GET", "/")
            return client.getresponse().read()

    (tmp_path / "shop.py").write_text(SITE + APPLICATION)
    (tmp_path / "gunicorn.conf.py").write_text(PATCH + "preload_app = True" if preload else "")
    environment = {**os.environ, "URL": "journal.db", "HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(20) as clients:
        options = ["-k", "gevent", "--workers=2", "--timeout=120", f"--bind=fd://{listener.fileno()}"]
        with subprocess.Popen(
            [sys.executable, "-m", "gunicorn", *options, "shop:application"],
            cwd=tmp_path,
            env=environment,
            pass_fds=[listener.fileno()],
            stderr=subprocess.PIPE,
        ) as server:
            try:
                answers = set(clients.map(get, range(200)))
            finally:
                server.terminate()
                log = server.communicate(timeout=120)[1]
    assert answers == {b"%d" % number for number in range(1, 201)}
    assert (server.returncode, b"Traceback" in log) == (0, False), log
