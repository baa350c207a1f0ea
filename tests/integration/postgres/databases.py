"""Journals in new databases that have settings of their own."""

from collections.abc import Iterator
from contextlib import contextmanager

import psycopg

from calliope import Journal, UntypedEvent
from tests.helpers.postgres import new_schema, url_of_schema


@contextmanager
def database(server_url: str, *settings: str, encoding: str = "UTF8") -> Iterator[str]:
    """Return the URL of a journal in a new database with its own settings."""
    name = new_schema()
    with psycopg.connect(server_url, autocommit=True) as server:
        server.execute(f"CREATE DATABASE {name} ENCODING '{encoding}' TEMPLATE template0 LOCALE 'C'".encode())
        for setting in settings:
            server.execute(f"ALTER DATABASE {name} SET {setting}".encode())
        try:
            yield url_of_schema(server_url.replace("/postgres?", f"/{name}?"), "orders")
        finally:
            server.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())


def happened(value: object) -> UntypedEvent:
    return UntypedEvent("Happened", value)


async def values(journal: Journal, stream_id: str = "a") -> list[object]:
    return [event.data for event in await journal.event_stream(stream_id, UntypedEvent).query().run_collect()]
