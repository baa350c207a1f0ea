from collections.abc import Iterator
from contextlib import closing
from functools import partial
from importlib.util import find_spec

import psycopg2
import pytest

from tests.helpers import postgres

# An older project has no psycopg 3, and so no journal on PostgreSQL. All other files run there too.
collect_ignore = (
    []
    if find_spec("psycopg")
    else ["test_commit_order.py", "test_nats_batches.py", "test_psycopg.py", "test_relays.py"]
)


@pytest.fixture
def connect(postgres_url):
    """Returns a new connection of psycopg2, which an older project has too."""
    return partial(psycopg2.connect, postgres_url)


@pytest.fixture
def table(connect) -> Iterator[str]:
    """The name of an outbox in a new schema."""
    schema = postgres.new_schema()
    with closing(connect()) as connection:
        connection.autocommit = True
        connection.cursor().execute(f"CREATE SCHEMA {schema}")
        yield f"{schema}.outbox"
        connection.cursor().execute(f"DROP SCHEMA {schema} CASCADE")
