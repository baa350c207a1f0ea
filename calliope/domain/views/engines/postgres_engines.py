"""Makes the engine of a view on PostgreSQL: from a URL, a synchronous engine, or a connection of Django.

A view uses SQLAlchemy's asyncio API, which psycopg2 and synchronous engines lack. For them, each call of the dialect
that waits for the server runs in a worker thread, while SQLAlchemy's greenlet awaits it.
"""

import asyncio
import os
import selectors
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from functools import cache, partial
from typing import Any
from weakref import WeakSet, WeakValueDictionary

from anyio import CapacityLimiter
from sqlalchemy import AsyncAdaptedQueuePool, Connection, Engine, create_engine, event
from sqlalchemy.exc import MissingGreenlet
from sqlalchemy.ext.asyncio import AsyncEngine, create_async_engine
from sqlalchemy.pool import ConnectionPoolEntry
from sqlalchemy.util import await_only

from calliope.domain.views.engines.engine import options_of
from calliope.domain.views.engines.together import allow_sending_together
from calliope.runtime.threads import run_in_thread
from calliope.stores.postgres.client.drivers import Route
from calliope.stores.postgres.client.lent import connect_like, driver_of, give_back, is_of_django
from calliope.stores.postgres.client.loans import ACTIVE, is_from_psycopg_pool, joined, loan_of, may_be_reused
from calliope.stores.postgres.client.url import is_postgres_url

TRUSTED_SECONDS = 1.0
"""How long after its last use a connection needs no ping. Later a firewall may have dropped it without a word."""

_WAITING = (
    *("do_execute", "do_executemany", "do_execute_no_params", "do_commit", "do_rollback", "do_ping"),
    *("get_isolation_level", "set_isolation_level", "_hstore_oids"),
)
"""The methods of a dialect that can wait for the server."""

_turns = WeakValueDictionary[int, asyncio.Lock]()
"""A lock for each busy connection. Threads keep no order, and a statement after its rollback joins the next batch."""

_own_dialects = WeakSet[Any]()


class _Pool(AsyncAdaptedQueuePool):
    """Makes its dialect asynchronous. Only a pool gets the dialect before `create_engine` checks that both agree."""

    def __init__(self, creator: Any, **kw: Any) -> None:
        kw["dialect"].is_async = True
        super().__init__(creator, **kw)


def needs_postgres_engine(database: object) -> bool:
    """Return whether a database is one for `postgres_engine`."""
    if isinstance(database, Engine):
        return database.dialect.name == "postgresql"
    return getattr(database, "vendor", "") == "postgresql" if is_of_django(database) else is_postgres_url(database)


def postgres_engine(database: Any, *, kept: int = 5) -> AsyncEngine:
    """Return a new engine, which the caller must dispose of. It ignores a journal's parameters, such as `schema`.

    It opens as many connections as are needed at once, and keeps `kept` of them.

    Raises:
        ValueError, ImportError: the URL is invalid, or the driver cannot be used.
    """
    engine = _engine(database, pool_size=kept, max_overflow=-1, pool_use_lifo=True, pool_pre_ping=True)
    if engine.dialect.driver != "asyncpg":  # it does not show its socket
        _ping_only_in_doubt(engine.sync_engine)
    is_threaded = isinstance(engine.pool, _Pool)
    if is_threaded:
        event.listen(engine.sync_engine, "checkin", _keep_none_of_another_pool)
    if not is_threaded or engine.dialect.driver == "psycopg2":  # no pipeline may run in an abandoned thread
        allow_sending_together(engine)
    _own_dialects.add(engine.dialect)
    return engine


def is_own(engine: AsyncEngine) -> bool:
    """Return whether an engine is from `postgres_engine`, or is a copy of such an engine."""
    return engine.dialect in _own_dialects


def _engine(database: Any, **options: Any) -> AsyncEngine:
    if not isinstance(database, str):
        options |= options_of(database)
        if isinstance(database, Engine):
            options["execution_options"] = database.get_execution_options()
        engine = _threaded_engine(driver_of(database), partial(connect_like, database), **options)
        if isinstance(database, Engine):  # its listeners may set a role or a search path in each transaction
            event.listen(engine.sync_engine, "begin", partial(_begin_like, database))
        return engine
    route = Route.to(database)
    if route.driver == "psycopg2" or (route.driver == "psycopg" and not _can_await_psycopg()):
        return _threaded_engine(route.driver, route.connect, **options)
    arguments: dict[str, Any] = {"async_creator_fn": route.connect_psycopg_async}
    if route.driver == "asyncpg":  # a statement without a name leaves nothing in the session of a pooler
        unnamed = {"prepared_statement_cache_size": 0, "prepared_statement_name_func": str}
        arguments = {"async_creator_fn": route.connect_asyncpg, **unnamed}
    return create_async_engine(f"postgresql+{route.driver}://", connect_args=arguments, **options)


def _can_await_psycopg() -> bool:
    """Return whether psycopg accepts the running event loop. It refuses the default one of Windows."""
    try:
        return os.name != "nt" or isinstance(asyncio.get_running_loop(), asyncio.SelectorEventLoop)
    except RuntimeError:  # a view checks its URL before any loop runs
        return False


def _ping_only_in_doubt(engine: Engine) -> None:
    """Save the ping before a connection is lent, if it was used just now and the server has sent nothing since."""
    dialect: Any = engine.dialect
    ping, returned = dialect.do_ping, dict[int, float]()
    event.listen(engine, "checkin", lambda connection, _: returned.update({id(connection): time.monotonic()}))
    event.listen(engine, "close", lambda connection, _: returned.pop(id(connection), None))

    def is_trusted(connection: Any) -> bool:
        driver, since = dialect.get_driver_connection(connection), returned.get(id(connection))
        if since is None or time.monotonic() - since > TRUSTED_SECONDS or driver.closed:
            return False
        with selectors.DefaultSelector() as selector:
            selector.register(driver.fileno(), selectors.EVENT_READ)
            return not selector.select(0)

    dialect.do_ping = lambda connection: is_trusted(connection) or ping(connection)


def _begin_like(engine: Engine, connection: Connection) -> None:
    engine.dispatch.begin(connection)


def _threaded_engine(driver: str, connect: Callable[[], Any], **options: Any) -> AsyncEngine:
    def connect_for_transactions() -> Any:
        connection = connect()
        connection.autocommit = False
        with connection.cursor() as cursor:
            connection.cursor_factory = _for_asyncio(cursor.__class__)
        return connection

    engine = create_engine(
        f"postgresql+{driver}://",
        creator=lambda: await_only(_connected(connect_for_transactions)),
        poolclass=_Pool,
        **options,
    )
    dialect: Any = engine.dialect
    for name in filter(partial(hasattr, dialect), _WAITING):
        setattr(dialect, name, partial(_in_thread, getattr(dialect, name)))
    dialect.has_terminate, dialect.do_terminate, dialect.do_close = True, _terminate, _close
    return AsyncEngine(engine)


async def _connected(connect: Callable[[], Any]) -> Any:
    """Connect in a worker thread. After a cancellation, give the connection back whenever it comes."""
    handover = Future[Any]()

    def hand_over() -> None:
        connection = connect()
        try:
            handover.set_result(connection)
        except InvalidStateError:
            give_back(connection)

    try:
        await run_in_thread(hand_over, abandon_on_cancel=True, limiter=CapacityLimiter(1))
    except BaseException:
        if not handover.cancel():
            _terminate_soon(handover.result())
        raise
    return handover.result()


def _keep_none_of_another_pool(connection: object, entry: ConnectionPoolEntry) -> None:
    """Give an idle connection back to the application's `psycopg_pool`, which could run dry if a view kept it."""
    if is_from_psycopg_pool(connection):
        entry.close()


@cache
def _for_asyncio(cursor_class: type) -> type:
    """Return a class of cursors with the method that SQLAlchemy awaits after each statement. It has nothing to do."""

    async def soft_close(_cursor: object) -> None: ...

    return type("Cursor", (cursor_class,), {"_async_soft_close": soft_close})


def _in_thread(function: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
    call = partial(function, *arguments, **named)
    try:
        asyncio.get_running_loop()
    except RuntimeError:  # one of these methods calls another
        return call()
    target = arguments[0]  # the pool's proxy, a cursor or a connection
    connection = getattr(target, "dbapi_connection", None) or getattr(target, "connection", target)
    loan = loan_of(connection)
    return await_only(_in_turn(connection, call if loan is None else partial(loan.run, call)))


async def _in_turn(connection: object, call: Callable[[], Any]) -> Any:
    async with _turns.setdefault(id(connection), asyncio.Lock()):
        # With a shared limit, statements that wait for a lock could take all threads from the transaction that has it.
        return await run_in_thread(call, abandon_on_cancel=True, limiter=CapacityLimiter(1))


def _close(connection: Any) -> None:
    if (loan := loan_of(connection)) is None:
        connection.close()
        return
    ending = loan.end_soon()
    with suppress(MissingGreenlet):  # the garbage collector cannot wait
        await_only(joined(ending))


def _terminate(connection: Any) -> None:
    """End a connection whose statement may still run in an abandoned thread. Wait only if a pool expects it back."""
    is_expected = loan_of(connection) is not None and may_be_reused(connection)
    ending = _terminate_soon(connection)
    if is_expected:
        with suppress(MissingGreenlet):
            await_only(joined(ending))


def _terminate_soon(connection: Any) -> threading.Thread:
    loan = loan_of(connection)

    def cancel() -> None:
        # psycopg2 keeps Python's global lock while it cancels, so an idle connection to a silent server must not.
        if connection.info.transaction_status == ACTIVE:
            connection.cancel()

    def end() -> None:
        # Both `rollback` and the end of a loan wait for the abandoned thread.
        for step in (cancel, connection.rollback, connection.close) if loan is None else (cancel, loan.end):
            with suppress(Exception):
                step()

    thread = threading.Thread(target=end, name="calliope-view-closing", daemon=True)
    thread.start()
    return thread
