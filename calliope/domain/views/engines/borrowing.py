"""Leaves an application's `AsyncEngine` and its connections as a view found them.

A view sets the isolation level of each transaction. SQLAlchemy resets that to the engine's level, not to what the
connection had, and not at all after a cancellation. It then closes the connection, but that may only give it to a pool
outside SQLAlchemy; see `calliope/stores/postgres/client/loans.py`.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine
from sqlalchemy.util import await_only

from calliope.domain.views.engines.cancellation import survive_cancellations
from calliope.domain.views.engines.failover import watch_for_failovers
from calliope.stores.postgres.client.loans import Settings, completed, may_be_reused, settle


@dataclass
class _Wrapping:
    """What views have changed in a dialect, which all copies of an engine share.

    Attributes:
        before: its attributes before the first view was opened.
        added: the attributes that views have set.
        views: how many views are open.
    """

    before: dict[str, Any]
    added: dict[str, Any]
    views: int = 0


_wrappings: dict[object, _Wrapping] = {}

_settings: dict[int, Settings] = {}
"""The earlier settings of the connections of psycopg that views have now, by the id of SQLAlchemy's adapter."""


@contextmanager
def borrowed(engine: AsyncEngine) -> Iterator[None]:
    """Let a view use an engine during a block. When its last view leaves, the dialect gets its own methods back."""
    dialect = engine.dialect
    if (wrapping := _wrappings.get(dialect)) is None:
        wrapping = _wrappings[dialect] = _wrap(engine)
    wrapping.views += 1
    try:
        yield
    finally:
        wrapping.views -= 1
        if not wrapping.views:
            _unwrap(vars(dialect), _wrappings.pop(dialect))


def restore_at_checkin(connection: AsyncConnection) -> None:
    """Note the settings of a connection to PostgreSQL, if it is the application's. Call this before changing them."""
    if connection.dialect not in _wrappings:
        return
    started: Any = connection.sync_connection
    pooled = started.connection
    adapter = pooled.dbapi_connection
    if connection.dialect.driver == "psycopg":
        _settings[id(adapter)] = Settings(pooled.driver_connection)
        restore = _restore_psycopg
    else:
        restore = partial(_restore_asyncpg, adapter.isolation_level)
    # A listener would stay on the engine. These callbacks run in reverse, so this one follows SQLAlchemy's reset.
    pooled._connection_record.finalize_callback.append(restore)  # noqa: SLF001


def _restore_psycopg(adapter: Any) -> None:
    if (settings := _settings.pop(id(adapter), None)) is not None:
        await_only(settings.restore_async())


def _restore_asyncpg(level: str | None, adapter: Any) -> None:
    adapter.isolation_level = level  # only the adapter has it, so no other pool ever sees it


def _terminate(terminate: Callable[[Any], None], adapter: Any) -> None:
    """Close a connection whose transaction a cancellation or an error has interrupted."""
    settings, driver = _settings.pop(id(adapter), None), adapter.driver_connection
    if settings is None or not may_be_reused(driver):
        terminate(adapter)
        return

    async def give_back() -> None:
        await settle(driver, settings)
        await driver.close()

    await_only(completed(give_back))


def _wrap(engine: AsyncEngine) -> _Wrapping:
    dialect: Any = engine.dialect
    before = dict(vars(dialect))
    if dialect.name == "postgresql":
        watch_for_failovers(engine, engine)
        if dialect.driver == "psycopg":
            dialect.do_terminate = partial(_terminate, dialect.do_terminate)
    survive_cancellations(engine)
    added = {name: value for name, value in vars(dialect).items() if name not in before or before[name] is not value}
    return _Wrapping(before, added)


def _unwrap(attributes: dict[str, Any], wrapping: _Wrapping) -> None:
    for name, value in wrapping.added.items():
        if attributes.get(name) is not value:  # the application has wrapped it since, and its wrapper must stay
            continue
        if name in wrapping.before:
            attributes[name] = wrapping.before[name]
        else:
            del attributes[name]
