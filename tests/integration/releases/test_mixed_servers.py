"""Workers of both releases share a node under a real uvicorn or gunicorn, and take it over from each other."""

import os
import signal
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx2
import pytest

from tests.helpers.asgi_server import WAITING_SECONDS, uvicorn
from tests.integration.web.node_clients import TOKEN, contents

pytestmark = pytest.mark.soak


@contextmanager
def server_of(code, folder, *, preload):
    environment = {"FOLDER": folder, "TMPDIR": folder, "TOKEN": TOKEN, "PYTHONPATH": str(Path(__file__).parent)}
    options = "--chdir" if preload else "--app-dir", str(code)  # both put the folder first in `sys.path`
    headers = {"Authorization": f"Bearer {TOKEN}", "Connection": "close"}
    with (
        uvicorn("web_service:app", *options, environment=environment, preload=preload) as server,
        httpx2.Client(base_url=server.url, headers=headers, timeout=WAITING_SECONDS, trust_env=False) as client,
    ):
        yield server, client


@pytest.mark.parametrize("preload", [False, True], ids=["uvicorn", "gunicorn"])
def test_each_release_serves_the_other_and_feeds_go_on_after_a_takeover(old, new, preload):
    first_code, second_code = (new, old) if preload else (old, new)  # each runs the node once in either order
    sales, feeds = count(1), []

    def sell(client, code):
        sale = next(sales)
        assert client.post("/sell").json() == {"counts": [sale] * 3, "code": str(code)}
        assert client.get("/calliope/keys/forms%2Fa").json()["value"]["count"] == sale
        assert all(sale in feed for feed in feeds)  # this reads each feed up to that value

    def follow(client):
        for query in ({"key": "forms/a"}, {"prefix": "forms/"}):
            feeds.append(contents(stack.enter_context(client.stream("GET", "/follow", params=query))))

    with TemporaryDirectory() as folder, ExitStack() as stack:
        server, first = stack.enter_context(server_of(first_code, folder, preload=preload))
        _, second = stack.enter_context(server_of(second_code, folder, preload=preload))
        follow(second)
        for _ in range(3):
            sell(first, first_code)
            sell(second, second_code)
        os.killpg(server.process.pid, signal.SIGKILL)
        server.process.wait()
        sell(second, second_code)
        _, first = stack.enter_context(server_of(first_code, folder, preload=preload))
        follow(first)
        for _ in range(3):
            sell(first, first_code)
            sell(second, second_code)
