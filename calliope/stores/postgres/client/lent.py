"""Opens a connection as the application does: with its driver, its options, its role and its hooks.

The connection then belongs to the caller alone. One from an engine is a `Loan`, which the caller must end in place of
closing the connection. Neither SQLAlchemy nor Django is imported here.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

lazy import django.db
lazy import psycopg
lazy import psycopg2.extras
lazy import sqlalchemy.util

from calliope.stores.postgres.client.drivers import checked_driver
from calliope.stores.postgres.client.loans import Loan, loan_of, set_encoding
from calliope.stores.postgres.client.url import with_defaults

_JSONB, _TIMESTAMPTZ = 3802, 1184

_NOT_FOR_PROBES = frozenset({"context", "cursor_factory", "row_factory", "prepare_threshold"})


def is_instance(value: object, library: str, *names: str) -> bool:
    """Return whether a value belongs to one of some classes of a library that may not be installed."""
    return any(each.__module__.partition(".")[0] == library and each.__name__ in names for each in type(value).__mro__)


def is_of_django(value: object) -> bool:
    """Return whether a value is a connection of Django."""
    return is_instance(value, "django", "BaseDatabaseWrapper", "ConnectionProxy")


def driver_of(database: Any) -> str:
    """Return the driver of an engine of SQLAlchemy or a connection of Django.

    Raises:
        ValueError, ImportError: views and relays do not work with this driver, or with its version.
    """
    return checked_driver(database.Database.__name__ if is_of_django(database) else database.dialect.driver)


def address_of(database: Any) -> dict[str, Any]:
    """Return the host, port and database of an engine or a connection of Django; nothing unless it names one host."""
    if is_of_django(database):
        host, port, name = (database.settings_dict.get(each) for each in ("HOST", "PORT", "NAME"))
    else:
        url = database.url
        host, port, name = url.query.get("host", url.host), url.query.get("port", url.port), url.database
    return {"host": host, "port": port, "dbname": name} if host and isinstance(host, str) and "," not in host else {}


def connector_beside_pool(driver: Any) -> Callable[[], Any] | None:
    """If a connection is from `psycopg_pool`, return what opens a new one as that pool does.

    The pool itself would lend an old connection, which cannot tell where its address leads now.
    """
    pool = getattr(driver, "_pool", None)
    if pool is None or not isinstance(pool.conninfo, str) or callable(pool.kwargs):
        return None
    given = {name: value for name, value in (pool.kwargs or {}).items() if name not in _NOT_FOR_PROBES}
    return partial(psycopg.connect, pool.conninfo, **given)


def connect_like(database: Any) -> Any:
    """Return a new connection of psycopg 3 or psycopg2 for a synchronous engine or a connection of Django."""
    connection = _connect_like_django(database) if is_of_django(database) else Loan(database).driver
    try:
        connection.autocommit = True
        if driver_of(database) == "psycopg":
            connection.prepare_threshold = None  # there may be a pooler
        set_encoding(connection, "UTF8")
    except BaseException:
        give_back(connection)
        raise
    return connection


async def connect_like_async(engine: Any) -> Any:
    """Return a new connection of psycopg 3 or asyncpg for an `AsyncEngine`."""
    loan = await sqlalchemy.util.greenlet_spawn(Loan, engine.sync_engine)
    if engine.dialect.driver == "psycopg":
        loan.driver.prepare_threshold = None
        await loan.driver.set_autocommit(True)  # this never waits, so no cancellation can lose the loan
    return loan.driver


def give_back(connection: Any) -> None:
    """End the loan of a synchronous connection, which may block; close one that is not from an engine."""
    if (loan := loan_of(connection)) is not None:
        loan.end()
    else:
        connection.close()


def _connect_like_django(connection: Any) -> Any:
    """Let Django connect, so that `assume_role`, the receivers of `connection_created` and custom backends apply.

    The settings are read now and not earlier, because a test runner changes the name of the database.
    """
    own = connection.copy()
    settings = own.settings_dict
    options = {name: value for name, value in settings["OPTIONS"].items() if name != "pool"}
    given = {**options, "host": settings["HOST"] or options.get("host", "")}
    defaults = {name: value for name, value in with_defaults(given, writable=True).items() if name not in given}
    settings.update(OPTIONS={**defaults, **options}, AUTOCOMMIT=True)
    of_thread = django.db.connections
    were_open = [each for each in of_thread.all(initialized_only=True) if each.connection is not None]
    try:
        own.connect()
    except BaseException:
        own.close()
        raise
    finally:
        for each in of_thread.all(initialized_only=True):
            if each not in were_open:  # a receiver has opened it for this worker thread
                each.close()
    _restore_types(own.connection, own.Database)
    return own.connection


def _restore_types(connection: Any, driver: Any) -> None:
    """Undo Django's conversions: its fields decode JSON themselves, but SQLAlchemy expects that from the driver."""
    if driver.__name__ == "psycopg2":
        psycopg2.extras.register_default_jsonb(connection)
        return
    connection.cursor_factory = driver.Cursor
    for oid in (_JSONB, _TIMESTAMPTZ):
        connection.adapters.register_loader(oid, driver.adapters.get_loader(oid, driver.pq.Format.TEXT))
