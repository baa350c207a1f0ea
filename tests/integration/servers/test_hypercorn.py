"""hypercorn's workers get no signal, yet feeds end when it stops, and it stops when a part dies."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, IncompleteRead

import pytest

from tests.helpers.asgi_server import ROOT, WAITING_SECONDS, Server

pytestmark = pytest.mark.slow


@contextmanager
def hypercorn(folder, *options, **environment):
    """Yield a server that would wait ten minutes for open responses."""
    with socket.create_server(("127.0.0.1", 0)) as listener, (folder / "log").open("w") as log:
        options += ("--bind", f"fd://{listener.fileno()}", "--graceful-timeout", "600")
        process = subprocess.Popen(
            [sys.executable, "-m", "hypercorn", *options, "tests.integration.servers.service:app"],
            stdout=log,
            stderr=log,
            cwd=ROOT,
            env={**os.environ, "FOLDER": str(folder), **environment},
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
        server = Server(f"127.0.0.1:{listener.getsockname()[1]}", process, folder / "log")
    try:
        yield server
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextmanager
def request(server, method, path):
    with closing(HTTPConnection(server.url, timeout=WAITING_SECONDS)) as client:
        client.request(method, path)
        with client.getresponse() as response:
            yield response


def rest_of(feed):
    """Read a feed to its end. A hypercorn that stops cuts off its clients, whatever the application does."""
    try:
        return feed.read().strip(b":\n")
    except IncompleteRead as cut_off:
        return cut_off.partial.strip(b":\n")


@pytest.mark.parametrize("options", [(), ("--workers", "0"), ("--worker-class", "trio")], ids=" ".join)
def test_a_part_that_dies_ends_the_worker(tmp_path, options):
    with hypercorn(tmp_path, *options) as server:
        with suppress(ConnectionError), request(server, "POST", "/faults"):
            pass
        server.wait_until(lambda: server.process.poll() is not None or server.log.count("Running on") == 2)
        assert "its server stops: this part fails" in server.log


def test_a_part_that_dies_at_once_stops_the_server(tmp_path):
    with hypercorn(tmp_path, FAILS_AT_ONCE="1") as server:
        server.process.wait(WAITING_SECONDS)
        assert "this part fails" in server.log


@pytest.mark.parametrize("options", [(), ("--workers", "0")], ids=" ".join)
def test_feeds_end_at_sigterm(tmp_path, options):
    with hypercorn(tmp_path, *options) as server, request(server, "GET", "/order") as feed:
        assert feed.readline() == b"id: 0\n"
        server.stop()
        assert rest_of(feed) == b""
        assert ((tmp_path / "closed").exists(), "Traceback" in server.log) == (True, False)


def test_feeds_end_after_the_last_request_of_a_worker(tmp_path):
    with hypercorn(tmp_path, "--max-requests", "1") as server, request(server, "GET", "/order") as feed:
        assert feed.readline() == b"id: 0\n"
        with request(server, "POST", "/other"):
            assert rest_of(feed) == b""
        server.wait_until((tmp_path / "closed").exists)
