"""Runs SQL statements beside the store, and says how long these tests wait."""

from calliope.stores.postgres.client import address as postgres_address

PATIENCE_SECONDS = 300.0
"""How long anything may take before it counts as stuck."""


def of(url: str, statement: str) -> None:
    """Run a statement without the store."""
    address = postgres_address.PostgresAddress.parse(url)
    with address.connect() as connection:
        connection.execute(statement.encode())
