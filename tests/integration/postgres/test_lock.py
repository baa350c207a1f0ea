"""The journal's lock: writers take it in turn, hold it briefly, and take it from a writer that does not answer.

A thread that waits inside a transaction stands for a frozen process. `tests/integration/freezes` freezes real ones.
"""

import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager

import anyio
import anyio.to_thread
import psycopg
import pytest
from msgspec import structs

from calliope import JournalBusyError, JournalFormatError
from calliope.stores.conditions import JointAppend, Unchecked
from calliope.stores.postgres.client import address
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.listener import PostgresListener
from calliope.stores.postgres.writing import lock
from calliope.stores.postgres.writing.lock import LockWait
from calliope.stores.postgres.writing.transactions import Transactions
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import Attributes, Selection, StoredType
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from tests.helpers.counting_proxy import counting_proxy
from tests.helpers.pgbouncer import pgbouncer
from tests.helpers.postgres import own_server, url_of_schema
from tests.helpers.switchboard import switchboard
from tests.helpers.waiting import until
from tests.integration.postgres import statements
from tests.integration.postgres.databases import database
from tests.integration.postgres.workers import (
    absent_standby,
    fleet,
    holding_the_row,
    outcome_of,
    role_with_all_rights,
    stores,
    waiters,
    waiting_for_standby,
    warnings_in,
)

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SNAPSHOT = StoredSnapshot("a", 1, StoredType("State", 1), 1, b"\x01")


@pytest.fixture
def impatient(monkeypatch):
    """Waiters look every 0.4 s, and end a holder after 1 s."""
    monkeypatch.setattr(address, "LOCK_SECONDS", 2)
    monkeypatch.setattr(lock, "SILENT_SECONDS", 1)


@pytest.fixture
def patient(monkeypatch):
    """No waiter leaves the queue, however slow this machine is."""
    monkeypatch.setattr(address, "LOCK_SECONDS", statements.PATIENCE_SECONDS)


@asynccontextmanager
async def frozen_with_the_lock(store, outcomes, monkeypatch) -> AsyncIterator[int]:
    """Let a store stop with the lock, before it sends its rows, until the block ends. Yield its session's id."""
    finish, sessions, thawed = Transactions.finish, [], threading.Event()

    def finish_later(transactions, connection, *arguments):
        if transactions is store._writer._transactions and not sessions:
            sessions.append(connection.execute("SELECT pg_backend_pid()").fetchone()[0])
            thawed.wait(statements.PATIENCE_SECONDS)
        finish(transactions, connection, *arguments)

    monkeypatch.setattr(Transactions, "finish", finish_later)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(outcome_of, store.append(append_of("frozen")), outcomes)
        try:
            await until(lambda: sessions)
            yield sessions[0]
        finally:
            thawed.set()


async def stream_ids(store):
    return [record.stream_id for record in await everything(store)]


async def test_writers_get_the_lock_in_the_order_in_which_they_asked(url, patient):
    async with stores(*[url] * 8) as workers, anyio.create_task_group() as tasks:
        with holding_the_row(url):
            for number, store in enumerate(workers):
                tasks.start_soon(store.append, append_of(f"s{number}"))
                await waiters(url, number + 1)
        await waiters(url, 0)
        await workers[0].append(append_of("last"))
        assert await stream_ids(workers[0]) == [*[f"s{number}" for number in range(8)], "last"]


async def test_an_unknown_outcome_behind_the_writers_own_lost_session_does_not_deny_the_write(impatient):
    outcomes = []
    with own_server() as server, switchboard(f"{server.folder}/.s.PGSQL.5432") as proxy:
        async with stores(f"postgresql://postgres@{proxy.address}/postgres?timeout=1") as (store,):
            await store.append(append_of("first"))
            with absent_standby(server.url):
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(outcome_of, store.append(append_of("second")), outcomes)
                    await until(lambda: waiting_for_standby(server.url))
                    proxy.drop_connections()
            await until(lambda: not waiting_for_standby(server.url))
            assert await stream_ids(store) == ["first", "second"]
    assert "it is unknown whether the request was written" in str(outcomes[0])
    assert "nothing was written" not in str(outcomes[0])


@pytest.mark.parametrize("group_commit", ["no", "yes"])
async def test_a_writer_that_has_waited_for_half_of_its_time_skips_the_queue(url, monkeypatch, group_commit):
    monkeypatch.setattr(address, "LOCK_SECONDS", 10)
    turn = f"SELECT pg_advisory_xact_lock({lock._QUEUE_KEY}, 'journal'::regclass::oid::integer)"
    async with fleet(*[f"{url}&statement_timeout=7&group_commit={group_commit}"] * 2) as (late, _):
        with holding_the_row(url, turn):  # stands for a queue in which the writer never gets to the front
            await late.append(append_of("late"))
        assert (await stream_ids(late))[6:] == ["late"]


async def test_a_silent_holder_is_ended_and_named_and_its_write_is_stored_once(url, impatient, monkeypatch, caplog):
    outcomes = []
    async with stores(f"{url}&timeout=0.5", url) as (frozen, other):
        async with frozen_with_the_lock(frozen, outcomes, monkeypatch) as session:
            await other.append(append_of("other"))
        assert await stream_ids(other) == ["other", "frozen"]
        assert outcomes == [(await everything(other))[1:]]
    (warning,) = warnings_in(caplog)
    assert f"ended session {session} (role postgres, application calliope" in warning


async def test_a_holder_is_ended_although_all_other_sessions_of_a_pooler_wait(running, url, impatient, monkeypatch):
    outcomes = []
    with pgbouncer(running.url, size=2) as pooled:
        async with stores(*[url_of_schema(pooled, PostgresAddress.parse(url).schema)] * 4) as (frozen, *others):
            async with frozen_with_the_lock(frozen, outcomes, monkeypatch), anyio.create_task_group() as tasks:
                for store in others:
                    tasks.start_soon(store.append, append_of("other"))
            assert await stream_ids(frozen) == ["other", "other", "other", "frozen"]


async def test_a_slow_holder_is_left_alone_while_no_writer_of_its_journal_waits(url, impatient, monkeypatch, caplog):
    outcomes, elsewhere = [], url.replace("schema=", "schema=other_")
    async with stores(url, elsewhere) as (slow, other):
        async with frozen_with_the_lock(slow, outcomes, monkeypatch):
            with holding_the_row(elsewhere), pytest.raises(JournalBusyError):
                await other.append(append_of("other"))  # it looks five times
        assert (await stream_ids(slow), slow.reconnections, warnings_in(caplog)) == (["frozen"], 0, [])


async def test_a_writer_that_was_ended_gets_more_time_when_it_repeats_its_batch(url, impatient, monkeypatch):
    finish, attempts, thawed = Transactions.finish, [], threading.Semaphore(0)

    def finish_later(transactions, *arguments):
        if transactions is slow._writer._transactions:
            attempts.append(transactions)
            thawed.acquire(timeout=statements.PATIENCE_SECONDS)
        finish(transactions, *arguments)

    monkeypatch.setattr(Transactions, "finish", finish_later)
    async with stores(url, url) as (slow, other):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(slow.append, append_of("slow"))
            await until(lambda: attempts)
            await other.append(append_of("other"))
            thawed.release()
            await until(lambda: len(attempts) == 2)
            with pytest.raises(JournalBusyError, match="writers wait for session"):
                await other.append(append_of("other"))
            thawed.release()
        assert (await stream_ids(other), len(attempts)) == (["other", "slow"], 2)


@pytest.mark.parametrize("limit", ["", "&statement_timeout=0.2"])
@pytest.mark.parametrize(
    "statement", ["SELECT FROM journal FOR UPDATE", "LOCK TABLE journal", "LOCK TABLE event IN SHARE MODE"]
)
async def test_a_foreign_session_is_named_and_not_ended(url, impatient, statement, limit):
    async with stores(url + limit, url + limit) as workers:
        outcomes = []
        with holding_the_row(url, statement) as foreign:
            async with anyio.create_task_group() as tasks:
                for store in workers:
                    tasks.start_soon(outcome_of, store.append(append_of("a")), outcomes)
            named = f"writers wait for session {foreign.info.backend_pid} ("
            foreign.execute("SELECT 1")
        assert [(type(error), named in str(error)) for error in outcomes] == [(JournalBusyError, True)] * 2
        assert await everything(workers[0]) == []


async def test_a_holder_of_another_role_is_ended_only_with_the_rights(url, impatient, monkeypatch):
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(stores(url))
        (_, first), (role, second) = role_with_all_rights(url), role_with_all_rights(url)
        frozen, other = await stack.enter_async_context(stores(first, second))
        async with frozen_with_the_lock(frozen, [], monkeypatch) as session:
            for right in ("pg_read_all_stats", "pg_signal_backend"):
                with pytest.raises(JournalBusyError, match=f"writers wait for session {session} "):
                    await other.append(append_of("other"))
                statements.of(url, f"GRANT {right} TO {role}")
            await other.append(append_of("other"))
        assert await stream_ids(other) == ["other", "frozen"]


async def test_a_holder_with_the_same_login_is_ended_although_both_act_as_another_role(url, impatient, monkeypatch):
    async with stores(url):
        (owner, _), (login, restricted) = role_with_all_rights(url), role_with_all_rights(url)
    statements.of(url, f"GRANT {owner} TO {login}; ALTER ROLE {login} SET role {owner}")
    async with stores(restricted, restricted) as (frozen, other):
        async with frozen_with_the_lock(frozen, [], monkeypatch):
            await other.append(append_of("other"))
        assert await other._write(lambda session: session.execute("SELECT current_user").fetchone()) == (owner,)
        assert await stream_ids(other) == ["other", "frozen"]


async def test_a_holder_that_waits_for_the_standby_is_not_ended_and_the_error_says_so(impatient):
    with own_server() as server:
        async with stores(server.url, server.url) as (first, second), anyio.create_task_group() as tasks:
            with absent_standby(server.url):
                tasks.start_soon(first.append, append_of("first"))
                await until(lambda: waiting_for_standby(server.url))
                with pytest.raises(JournalBusyError, match=r"It waits for a synchronous standby, so do not end it$"):
                    await second.append(append_of("second"))
                assert (await everything(second), first.reconnections) == ([], 0)


@pytest.mark.parametrize(
    "right",
    [
        "EXECUTE ON FUNCTION pg_advisory_xact_lock(integer, integer)",
        "EXECUTE ON FUNCTION pg_advisory_xact_lock_shared(integer, integer)",
        "EXECUTE ON FUNCTION pg_terminate_backend",
        "SELECT ON pg_locks",
    ],
)
async def test_a_role_without_the_rights_for_the_queue_writes_and_gives_up_as_usual(running, impatient, right, caplog):
    with database(running.url) as url:
        async with stores(url):
            _, restricted = role_with_all_rights(url)
        async with stores(restricted, restricted) as workers:
            await workers[0].append(append_of("a"))
            statements.of(url, f"REVOKE {right} FROM PUBLIC")
            for store in workers * 2:
                await store.append(append_of("a"))
            with holding_the_row(url), pytest.raises(JournalBusyError):
                await workers[0].append(append_of("a"))
            assert (await stream_ids(workers[0]), warnings_in(caplog)) == (["a"] * 5, [])


@contextmanager
def clock_of_waits(monkeypatch) -> Iterator[list[float]]:
    now = [0.0]
    with monkeypatch.context() as patch:
        patch.setattr("calliope.stores.retry.time", type("Clock", (), {"monotonic": lambda: now[0]}))
        yield now


def looks_until_refused(monkeypatch, holders, seconds=3):
    """Return after how many looks, so many seconds apart, a waiter gives up."""
    found, count = iter(holders), 1
    monkeypatch.setattr(lock, "_look", lambda *_: next(found))
    with clock_of_waits(monkeypatch) as now:
        wait = LockWait(PostgresAddress.parse("postgresql:///shop"))
        now[0] += seconds
        while wait.allows_another(None, psycopg.errors.LockNotAvailable()):
            now[0], count = now[0] + seconds, count + 1
    return count


def holder(transaction, *, is_writer=True):
    return lock.Holder(transaction, "a session", "", is_writer, was_ended=False)


def test_a_waiter_gives_up_after_fifteen_seconds_behind_one_holder(monkeypatch):
    assert looks_until_refused(monkeypatch, [holder("1")] * 99) == 5


def test_a_waiter_in_a_long_queue_that_moves_waits_until_the_statement_timeout(monkeypatch):
    assert looks_until_refused(monkeypatch, [holder(str(number)) for number in range(99)]) == 20


@pytest.mark.parametrize(("is_writer", "count"), [(True, 2), (False, 1)])
def test_a_waiter_that_was_frozen_queues_once_more_behind_another_writer(monkeypatch, is_writer, count):
    assert looks_until_refused(monkeypatch, [holder("1", is_writer=is_writer)] * 99, seconds=100) == count


def trips_with_the_lock(proxy):
    """Count the round trips between the one that takes the lock, and the commit."""
    locking = next(place for place, trip in enumerate(proxy.trips) if "FOR UPDATE" in trip)
    return next(place for place, trip in enumerate(proxy.trips[locking:]) if trip.endswith("COMMIT"))


@pytest.fixture
def without_listener(monkeypatch):
    monkeypatch.setattr(PostgresListener, "_listen_until_closed", lambda _: None)


@pytest.mark.parametrize("lacking", [False, True])
async def test_a_decision_holds_the_lock_for_one_round_trip_and_sees_the_newest_events(url, without_listener, lacking):
    def completed(record):
        return structs.replace(record, attributes=Attributes(tags=("seat",))) if lacking else record

    with counting_proxy(url) as proxy:
        async with stores(proxy.url, url) as (deciding, other):
            for store in (other, deciding, other, deciding, other, other):
                await store.append(append_of("a", type="Booked"))
            deciding._writer._transactions._reader.log(0, 1)  # a connection reads the types once, with its first record
            proxy.reset()
            unchecked, outcomes = Unchecked(frozenset({"Booked"}), 4, completed), []
            seats = [Selection(tags=frozenset({"seat"}))]
            decision = JointAppend([append_of("a", type="Booked")], seats, 4, unchecked=unchecked)
            await outcome_of(deciding.append_jointly(decision), outcomes)
            assert type(outcomes[0]).__name__ == ("ConditionFailedError" if lacking else "list")
            assert trips_with_the_lock(proxy) == 1


async def test_a_snapshot_holds_the_lock_for_one_round_trip(url, without_listener):
    with counting_proxy(url) as proxy:
        async with stores(proxy.url) as (store,):
            proxy.reset()
            await store.save_snapshot(SNAPSHOT)
            assert trips_with_the_lock(proxy) == 1
            assert statements.value_of(url, "SELECT payload FROM snapshot") == SNAPSHOT.payload


async def test_a_snapshot_that_the_role_may_not_save_fails_no_event_of_its_batch(url):
    async with stores(url):
        role, restricted = role_with_all_rights(url)
    statements.of(url, f"REVOKE INSERT ON snapshot FROM {role}")
    async with stores(restricted) as (store,):
        saved, appended = [], []
        async with anyio.create_task_group() as tasks:  # they share a batch
            tasks.start_soon(outcome_of, store.save_snapshot(SNAPSHOT), saved)
            tasks.start_soon(outcome_of, store.append(append_of("a")), appended)
        assert (type(saved[0]), appended) == (JournalFormatError, [await everything(store)])


async def test_a_write_with_the_lock_waits_for_a_table_as_long_as_for_the_lock(url):
    async with stores(url) as (store,):
        assert await store._write(lambda session: session.execute("SHOW lock_timeout").fetchone()) == ("15s",)
