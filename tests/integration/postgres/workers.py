"""Several stores on one journal, as the workers of a service have them, and sessions that make them wait."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager

import anyio
import pytest

from calliope.errors import CalliopeError
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.client.rows import Connection
from calliope.testing.requests import append_of
from tests.helpers.postgres import new_schema
from tests.helpers.waiting import block_until, until
from tests.integration.postgres import statements


@asynccontextmanager
async def stores(*urls: str, durable: bool = True) -> AsyncIterator[list[PostgresStore]]:
    async with AsyncExitStack() as stack:
        yield [
            await stack.enter_async_context(aclosing(await PostgresStore.open(url, durable=durable))) for url in urls
        ]


@asynccontextmanager
async def fleet(*urls: str, durable: bool = True) -> AsyncIterator[list[PostgresStore]]:
    """Yield stores that have seen each other write: each has added three events to the stream "warm"."""
    async with stores(*urls, durable=durable) as workers:
        for store in workers * 3:
            await store.append(append_of("warm"))
        yield workers


@contextmanager
def holding_the_row(url: str, statement: str = "SELECT FROM journal FOR UPDATE") -> Iterator[Connection]:
    """Keep the journal's row, or another lock, in a session that is no writer."""
    with PostgresAddress.parse(url).connect() as session, session.transaction():
        session.execute("SET LOCAL lock_timeout = 0")  # a listener may hold a lock for a moment
        session.execute(statement.encode())
        yield session


@contextmanager
def absent_standby(url: str) -> Iterator[None]:
    """Let each commit wait for a synchronous standby until the block ends."""
    with PostgresAddress.parse(url).connect() as session:

        def require(standby: str) -> None:
            session.execute(f"ALTER SYSTEM SET synchronous_standby_names = '{standby}'".encode())
            session.execute("SELECT pg_reload_conf()")
            block_until(lambda: session.execute("SHOW synchronous_standby_names").fetchone() == (standby,))
            session.execute("CHECKPOINT")  # the setting counts only when the checkpointer has read it

        require("absent")
        try:
            yield
        finally:
            require("")


def waiting_for_standby(url: str) -> list[int]:
    return statements.value_of(url, "SELECT ARRAY(SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep')")


async def waiters(url: str, count: int) -> None:
    """Wait until so many sessions of the server wait for locks."""
    with PostgresAddress.parse(url).connect() as session:
        await until(lambda: _waiters(session) == count)


async def outcome_of(call: Awaitable[object], outcomes: list[object]) -> None:
    """Add the result or the error of a call to a list."""
    try:
        outcomes.append(await call)
    except (CalliopeError, ValueError) as error:
        outcomes.append(error)


async def in_one_queue(
    url: str, calls: Sequence[Awaitable[object]], meanwhile: Callable[[], object] = lambda: None
) -> list[object]:
    """Let calls join the queue for the lock one after another, and then let them all go. Return their outcomes."""
    outcomes: list[list[object]] = [[] for _ in calls]
    async with anyio.create_task_group() as tasks:
        with holding_the_row(url) as session:
            for count, (call, outcome) in enumerate(zip(calls, outcomes, strict=True), 1):
                tasks.start_soon(outcome_of, call, outcome)
                await until(lambda count=count: _waiters(session) + sum(map(len, outcomes)) == count)
            meanwhile()
    return [outcome for (outcome,) in outcomes]


def warnings_in(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.name.startswith("calliope")]


def _waiters(session: Connection) -> int:
    return session.execute("SELECT count(*) FROM pg_locks WHERE NOT granted").fetchall()[0][0]


def role_with_all_rights(url: str) -> tuple[str, str]:
    """Create a role that may use the journal's present tables, but is no owner. Return its name and its URL."""
    role, schema = new_schema(), PostgresAddress.parse(url).schema
    statements.of(
        url,
        f"CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {role};"
        f" GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {role}",
    )
    return role, f"{url}&user={role}"
