"""A PostgreSQL database of its own for each measurement, because other libraries choose their schemas themselves."""

from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlsplit, urlunsplit

import psycopg

from tests.helpers.postgres import new_schema


@contextmanager
def new_database(server_url: str) -> Iterator[str]:
    """Yield the URL of an empty database on a server, and then drop the database."""
    name = new_schema()
    with psycopg.connect(server_url, autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name}")
        try:
            yield urlunsplit(urlsplit(server_url)._replace(path=f"/{name}"))
        finally:
            connection.execute(f"DROP DATABASE {name} WITH (FORCE)")
