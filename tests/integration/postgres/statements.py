"""Runs SQL statements beside the store, and says how long these tests wait."""

import time
from typing import Any

import psutil
import psycopg

from calliope.stores.postgres.client import address as postgres_address
from calliope.stores.postgres.client.address import PostgresAddress

PATIENCE_SECONDS = 300.0
"""How long anything may take before it counts as stuck."""


def of(url: str, statement: str) -> None:
    """Run a statement without the store."""
    address = postgres_address.PostgresAddress.parse(url)
    with address.connect() as connection:
        connection.execute(statement.encode())


def suspend_log_writer(url: str) -> psutil.Process:
    """Suspend the process that writes a server's log in the background, so that a crash certainly loses something."""
    state = "SELECT pid, wait_event FROM pg_stat_activity WHERE backend_type = 'walwriter'"
    with psycopg.connect(url, autocommit=True) as server:
        while True:
            for process_id, _ in server.execute(state).fetchall():
                writer = psutil.Process(process_id)
                writer.suspend()
                while writer.status() != psutil.STATUS_STOPPED:
                    time.sleep(0.001)
                if str(server.execute(state).fetchall()[0][1]).lower() == "walwritermain":  # it holds no lock
                    return writer
                writer.resume()
            time.sleep(0.01)


SESSIONS = 3

LEFT_IN_SESSION = (
    "SELECT name FROM pg_settings WHERE source = 'session' AND name NOT IN ('application_name', 'client_encoding')"
    " UNION ALL SELECT statement FROM pg_prepared_statements UNION ALL SELECT pg_listening_channels()"
    " UNION ALL SELECT locktype FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"
    " UNION ALL SELECT relname FROM pg_class WHERE relnamespace = pg_my_temp_schema()"
)


def value_of(url: str, statement: str) -> Any:
    """Run a statement without the store, and return its first value."""
    with PostgresAddress.parse(url).connect() as connection:
        cursor = connection.execute(statement.encode())
        return cursor.fetchall()[0][0] if cursor.description else None
