"""The Django example with the real gunicorn and two workers, of which one is killed."""

import json
import os
import socket
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from calliope import Journal
from calliope.domain import JournalOffsets
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

ROOT = Path(__file__).parents[2]


async def test_committed_orders_reach_the_model_and_the_worker_stops_cleanly(tmp_path):
    def start(*arguments, **options):
        paths = os.pathsep.join([str(ROOT), os.environ["PYTHONPATH"]])
        environment = {**os.environ, "PYTHONPATH": paths, "HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
        process = subprocess.Popen([sys.executable, "-m", *arguments], cwd=tmp_path, env=environment, **options)
        stack.enter_context(process)
        stack.callback(process.terminate)
        return process

    def request(path, form=None):
        with closing(HTTPConnection(*listener.getsockname(), timeout=120)) as client:
            client.request("POST" if form else "GET", path, form, {"Content-Type": "application/x-www-form-urlencoded"})
            response = client.getresponse()
            return response.status, json.load(response)

    with ExitStack() as stack:
        assert start("examples.django_shop", "migrate").wait(120) == 0
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        options = ["--preload", "--workers=2", "--timeout=120", f"--bind=fd://{listener.fileno()}"]
        start("gunicorn", *options, "examples.django_shop.wsgi", pass_fds=[listener.fileno()])
        first = start("examples.django_shop", "worker")
        assert [request("/orders", "product=tea")[0] for _ in range(12)] == [201] * 10 + [409] * 2
        await until(lambda: request("/sales")[1])

        second = start("examples.django_shop", "worker", stderr=subprocess.PIPE)
        first.kill()
        first.wait()
        assert [request("/orders", "product=jam")[0] for _ in range(3)] == [201] * 3
        await until(lambda: request("/sales")[1] == {"tea": 10, "jam": 3})
        second.terminate()
        assert (second.communicate(timeout=120)[1], second.returncode) == (b"", 0)

    with closing(sqlite3.connect(tmp_path / "django_shop.db")) as connection:
        assert connection.execute("SELECT count(*) FROM calliope_outbox").fetchone() == (0,)
    async with Journal.open(tmp_path / "django_shop_journal.db") as journal:
        assert len(await journal.streams("order-").run_collect()) == 13
        assert await JournalOffsets(journal).load_offset("sales") == await journal.head() == 13


def test_its_own_tests_pass_and_create_no_journal(tmp_path):
    command = [sys.executable, "-m", "examples.django_shop", "test", "examples.django_shop"]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120)
    assert (done.returncode, "Ran 2 tests" in done.stderr) == (0, True), done.stderr
    assert not list(tmp_path.glob("*journal*"))


def test_the_manual_shows_its_tests():
    shown = (ROOT / "docs/programs/django.md").read_text(encoding="utf-8").split("class Orders")[1].split("```")[0]
    assert shown in (ROOT / "examples/django_shop/tests.py").read_text(encoding="utf-8")
