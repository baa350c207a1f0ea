"""The rows of the growth tests that depend on the store, on PostgreSQL and NATS. They count the work of the client."""

from functools import partial
from math import inf

import pytest

from replication.keys.writes import sweeping
from tests.growth import bystanders, stored
from tests.growth.rows import Row
from tests.growth.table import FEEDS, KEY_WAITS
from tests.helpers import nats, postgres

ROWS = [
    *(
        Row(f"beside/{name}", partial(bystanders.feeds_of_another_process, FEEDS[name]), (10, 200), (100, 1_000))
        for name in ("tag", "prefix")
    ),
    Row(
        "beside/versions",
        partial(bystanders.key_waiters, KEY_WAITS["versions of another log"]),
        (10, 300),
        (100, 1_000),
    ),
    Row("stored/prefixes", stored.prefixes, (50, 500), (200, 2_000)),
]


@pytest.fixture(autouse=True)
def no_sweep(monkeypatch):
    """A node reads all its keys once, ten seconds after its start. That must not count for the call that runs then."""
    monkeypatch.setattr(sweeping, "DELAY_SECONDS", inf)


@pytest.fixture(scope="module")
def nats_url():
    with nats.server() as url:
        yield url


@pytest.fixture(params=["postgres", "nats"])
def new_url(request):
    url = request.getfixturevalue(f"{request.param}_url")
    if request.param == "postgres":
        return lambda: postgres.url_of_schema(url, postgres.new_schema())
    return lambda: nats.url_of_journal(url, nats.new_journal())


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.name)
def test_a_cost_does_not_grow(row, new_url):
    row.check(row.quick, new_url)


@pytest.mark.release_check
@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.name)
def test_a_cost_does_not_grow_up_to_a_large_size(row, new_url):
    row.check(row.full, new_url)
