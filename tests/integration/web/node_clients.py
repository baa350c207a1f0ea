"""Starts the services of `node_services.py`, and uses them as a client."""

import json
import time
from contextlib import contextmanager
from pathlib import Path

import httpx2
import psutil

from tests.helpers.asgi_server import WAITING_SECONDS, uvicorn

APPLICATION = "tests.integration.web.node_services:app"
TOKEN = "0123456789abcdef0123456789abcdef"
API = "/admin/calliope"


@contextmanager
def service(folder, framework, environment={}, **options):  # noqa: B006 - only read
    environment = {"JOURNAL": str(folder / "shop.db"), "FRAMEWORK": framework, **environment}
    with uvicorn(APPLICATION, environment=environment, **options) as server:
        headers = {"Authorization": f"Bearer {TOKEN}", "Connection": "close"}
        with httpx2.Client(base_url=server.url, headers=headers, timeout=WAITING_SECONDS, trust_env=False) as client:
            yield server, client


def worker_of_node(server) -> psutil.Process:
    """Look only among the server's children: another program may have got the process id of a killed worker."""
    (worker,) = (
        child
        for child in psutil.Process(server.process.pid).children()
        if any(Path(file.path).name == "shop.db-node" for file in child.open_files())
    )
    return worker


def order(client, number):
    body = {"type": "Ordered", "data": number, "event_id": f"order-{number}"}
    client.post(f"{API}/streams/orders/events", json=body).raise_for_status()


def contents(response):
    deadline = time.monotonic() + WAITING_SECONDS  # signs of life keep the client's own time limit from ending
    for line in response.iter_lines():
        assert time.monotonic() < deadline
        if line.startswith("data: "):
            yield json.loads(line[6:])


def kill_worker_of_node(server) -> None:
    worker = worker_of_node(server)
    worker.kill()
    server.wait_until(lambda: not worker.is_running())
