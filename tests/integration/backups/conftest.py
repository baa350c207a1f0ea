from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

from tests.helpers import nats, postgres
from tests.helpers.pgbouncer import pgbouncer


@pytest.fixture(scope="package")
def postgres_url() -> Iterator[str]:
    with postgres.server(waits_for_disk=False) as url:
        yield url


@pytest.fixture(scope="package")
def pooled_url(postgres_url: str) -> Iterator[str]:
    with pgbouncer(postgres_url) as url:
        yield url


@pytest.fixture(scope="package")
def nats_url() -> Iterator[str]:
    with nats.server() as url:
        yield url


@pytest.fixture
def new_url(request: pytest.FixtureRequest, tmp_path: Path) -> Callable[[str], str]:
    """Returns the URL of a journal that does not exist yet, for "sqlite", "postgres", "pooled" or "nats"."""
    numbers = count()

    def new(store: str) -> str:
        if store in ("postgres", "pooled"):
            return postgres.url_of_schema(request.getfixturevalue(f"{store}_url"), postgres.new_schema())
        if store == "nats":
            return nats.url_of_journal(request.getfixturevalue("nats_url"), nats.new_journal())
        return str(tmp_path / f"journal-{next(numbers)}.db")

    return new
