"""Engines for views in PostgreSQL, with the drivers that this environment has."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from importlib.util import find_spec

from sqlalchemy import NullPool, create_engine, make_url
from sqlalchemy.ext.asyncio import AsyncEngine, create_async_engine

from calliope.domain.views.engines.postgres_engines import postgres_engine
from tests.helpers.postgres import new_schema

DRIVERS = ["psycopg"] if find_spec("psycopg") else ["asyncpg", "psycopg2"]
"""An environment without psycopg 3 tests the other drivers."""


def with_driver(url: str, driver: str) -> str:
    """Return a URL that names a driver."""
    return make_url(url).set(drivername=f"postgresql+{driver}").render_as_string(hide_password=False)


def engine_for(url: str, **settings: str) -> AsyncEngine:
    """Return an engine whose sessions have some settings of the server."""
    driver = make_url(url).drivername.partition("+")[2] or DRIVERS[0]
    options = " ".join(f"-c {name}={value}" for name, value in settings.items())
    arguments = {"server_settings": settings} if driver == "asyncpg" else {"options": options}
    if driver == "psycopg2":  # what a view makes of a synchronous engine
        return postgres_engine(create_engine(with_driver(url, driver), connect_args=arguments, poolclass=NullPool))
    return create_async_engine(with_driver(url, driver), connect_args=arguments)


@asynccontextmanager
async def engine_in_new_schema(url: str) -> AsyncIterator[AsyncEngine]:
    """Provide an engine whose tables are in their own schema, which is common with a role's `search_path`."""
    schema = new_schema()
    engine = engine_for(url, search_path=schema)
    try:
        async with engine.begin() as connection:
            await connection.exec_driver_sql(f"CREATE SCHEMA {schema}")
        yield engine
    finally:
        await engine.dispose()


async def new_database(url: str) -> str:
    """Create a database on a server, and return its URL."""
    name, engine = new_schema(), engine_for(url)
    async with engine.execution_options(isolation_level="AUTOCOMMIT").connect() as connection:
        await connection.exec_driver_sql(f"CREATE DATABASE {name}")
    await engine.dispose()
    return make_url(url).set(database=name).render_as_string(hide_password=False)
