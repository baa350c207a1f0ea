"""A cancelled call returns while its server is away, and its objects work afterwards. The calls are in `table.py`."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from calliope.stores.postgres.replica.lease import LOOK_SECONDS
from replication.operation import homes, sync_status
from tests.helpers import nats, postgres
from tests.integration.deadlines.outages import NO_TIMEOUTS, Outage, mistakes_in
from tests.integration.deadlines.table import ROWS

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def no_timer_begins_a_write_during_the_outage(monkeypatch):
    """Closing would rightly wait for it. On a busy machine, a row waits for the others as long as these timers."""
    monkeypatch.setattr(homes, "RECONNECTING_SECONDS", 3600.0)
    monkeypatch.setattr(sync_status, "STORING_SECONDS", 3600.0)


@pytest.fixture(scope="module")
def postgres_server() -> Iterator[postgres.OwnServer]:
    with postgres.own_server() as server:
        (server.folder / "postgresql.auto.conf").write_text("fsync = off\nmax_connections = 300\n")
        server.stop()
        server.start()
        yield server


@contextmanager
def stopped(server: postgres.OwnServer | nats.OwnServer) -> Iterator[None]:
    server.stop()
    try:
        yield
    finally:
        server.start()


@contextmanager
def paused(server: nats.OwnServer) -> Iterator[None]:
    server.pause()
    try:
        yield
    finally:
        server.resume()


@pytest.mark.parametrize(
    ("role", "state"), [(role, state) for role in ("journal", "keys") for state in ("frozen", "stopped")]
)
async def test_calls_return_while_postgresql_is_away(postgres_server, role, state, tmp_path):
    url = f"{postgres_server.url}&{NO_TIMEOUTS}&statement_timeout=600"
    lasting = postgres_server.hanging if state == "frozen" else lambda: stopped(postgres_server)
    outage = Outage(role, lambda name: postgres.url_of_schema(url, name), lasting, lead_seconds=LOOK_SECONDS)
    assert await mistakes_in(outage, ROWS, tmp_path) == {}


@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("away", [paused, stopped])
async def test_calls_return_while_nats_is_away(away, tmp_path):
    with nats.own_server() as server:
        outage = Outage("journal", lambda name: f"{server.url}/{name}?{NO_TIMEOUTS}", lambda: away(server))
        rows = [row for row in ROWS if row.name != "persist_all"]  # NATS cannot write to several streams at once
        assert await mistakes_in(outage, rows, tmp_path) == {}
