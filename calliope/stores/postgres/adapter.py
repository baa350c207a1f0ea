"""Connects this store to `calliope.stores.opening`: checks a URL, opens a journal, tells whether a journal exists."""

from collections.abc import Awaitable, Callable

import psycopg

from calliope.runtime.threads import run_in_thread
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.client.errors import translated
from calliope.stores.postgres.frozen import FrozenPostgres
from calliope.stores.postgres.store import PostgresStore

_EXISTS = (
    "SELECT FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace"
    " WHERE nspname = %s AND relname = 'journal'"
)


def opener(url: str, durability: str, *, read_only: bool = False) -> Callable[[], Awaitable[PostgresStore]]:
    """Return a function that opens a journal.

    Raises:
        ValueError: a part of the URL is invalid.
    """
    PostgresAddress.parse(url)
    return lambda: PostgresStore.open(url, durable=durability == "full", read_only=read_only)


def frozen(url: str, journal_id: str) -> FrozenPostgres:
    """Return what holds a moment of a journal."""
    return FrozenPostgres(PostgresAddress.parse(url, read_only=True), journal_id)


async def exists(url: str) -> bool:
    """Call `is_there` in a worker thread."""
    return await run_in_thread(is_there, url)


def is_there(url: str) -> bool:
    """Return whether a journal, or another table in its place, exists at a URL. Nothing is created.

    Raises:
        ValueError: the URL is invalid.
        StorageError: cannot connect to the server.
        JournalFormatError: the server is too old.
    """
    address = PostgresAddress.parse(url)
    with address.connect() as connection:
        try:
            return connection.execute(_EXISTS, (address.schema,)).fetchone() is not None
        except psycopg.Error as error:
            raise translated(error, address.shown) from error
