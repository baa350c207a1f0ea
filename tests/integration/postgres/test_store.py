"""The PostgreSQL store with servers and connections that fail, and with slow transactions."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sized
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from random import Random

import anyio
import anyio.to_thread
import psycopg
import pytest

from calliope import (
    Journal,
    JournalBusyError,
    StorageError,
    UntypedEvent,
)
from calliope.stores.postgres import PostgresStore
from calliope.stores.postgres.client import address as postgres_address
from calliope.stores.record import Selection, StoredRecord
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from tests.helpers.postgres import new_schema, own_server, url_of_schema
from tests.integration.disturbing import check_once_and_in_order, pauses
from tests.integration.postgres.statements import PATIENCE_SECONDS, of

pytestmark = pytest.mark.anyio


async def at_last[T](call: Callable[[], Awaitable[T]]) -> T:
    """Repeat a call until it succeeds, because the limits of the URL may be too short for a busy machine."""
    with anyio.fail_after(PATIENCE_SECONDS):
        while True:
            with suppress(JournalBusyError, StorageError):
                return await call()


@asynccontextmanager
async def opened_at_last(url: str) -> AsyncIterator[Journal]:
    async with AsyncExitStack() as stack:
        yield await at_last(lambda: stack.enter_async_context(Journal.open(url)))


async def written(stores: list[PostgresStore], requests: int, random: Random, disturb) -> list[list[StoredRecord]]:
    """Let each of several stores write to shared streams, one request after another, while the server is disturbed."""
    replies: list[list[StoredRecord]] = []

    async def write(store: PostgresStore, writer: int) -> None:
        for n in range(requests):
            request = append_of(f"s-{random.randrange(3)}", *[b"\xa5%02d-%02d" % (writer, n)] * (1 + n % 3))
            replies.append(await store.append(request))

    with anyio.fail_after(PATIENCE_SECONDS):
        async with anyio.create_task_group() as disturbing:
            disturbing.start_soon(disturb, replies)
            async with anyio.create_task_group() as writing:
                for number, store in enumerate(stores * 4):
                    writing.start_soon(write, store, number)
            disturbing.cancel_scope.cancel()
    return replies


def check_without_gaps(log: list[StoredRecord], replies: list[list[StoredRecord]]) -> None:
    check_once_and_in_order(log, replies)
    assert [record.position for record in log] == list(range(1, len(log) + 1))


@pytest.mark.soak
async def test_connections_that_are_lost_at_any_moment_lose_and_double_nothing(url: str) -> None:
    stores = [await PostgresStore.open(url) for _ in range(2)]
    random, seen = Random(5), list[StoredRecord]()

    async def terminate(replies: Sized) -> None:
        for seconds in pauses(random, 0, 0.03, replies):
            await anyio.sleep(seconds)
            await anyio.to_thread.run_sync(
                of, url, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'calliope'"
                " AND pid <> pg_backend_pid()"
            )  # fmt: skip

    async def follow() -> None:
        after = 0
        while True:
            with suppress(StorageError):  # a failed page read is retried
                page = await stores[0].read_all(Selection(), after=after, limit=100)
                seen.extend(page.records)
                after = page.through
            await anyio.sleep(0.01)

    async with anyio.create_task_group() as following:
        following.start_soon(follow)
        replies = await written(stores, 25, random, terminate)
        following.cancel_scope.cancel()
    log = await everything(stores[1])
    check_without_gaps(log, replies)
    assert seen == log[: len(seen)]
    for store in stores:
        await store.aclose()


async def test_live_readers_miss_and_double_nothing_when_their_connection_is_lost(url: str) -> None:
    async with Journal.open(url) as reading, Journal.open(url) as writing:
        stream, seen = writing.event_stream("a", UntypedEvent), list[int]()
        with anyio.fail_after(PATIENCE_SECONDS):
            async with anyio.create_task_group() as group:
                live = reading.event_stream("a", UntypedEvent).live_query()
                group.start_soon(live.take(60).map(lambda event: event.data).run_for_each, seen.append)
                for n in range(60):
                    if n % 7 == 3:
                        await anyio.to_thread.run_sync(
                            of, url, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'"
                        )
                    await stream.persist(UntypedEvent("Happened", n))
        assert seen == list(range(60))


@pytest.mark.soak(seconds=40)
@pytest.mark.release_check
async def test_a_server_killed_under_load_again_and_again_keeps_what_was_acknowledged() -> None:
    with own_server() as server:
        url = f"{url_of_schema(server.url, new_schema())}&timeout={PATIENCE_SECONDS:g}"
        stores = [await PostgresStore.open(url) for _ in range(2)]
        random = Random(7)

        def restart() -> None:
            server.kill()
            server.start()

        async def kill(_: Sized) -> None:
            for _ in range(10):
                await anyio.sleep(random.uniform(0.1, 0.5))
                await anyio.to_thread.run_sync(restart)  # in one step, so that cancelling leaves a running server

        replies = await written(stores, 300, random, kill)
        check_without_gaps(await everything(stores[0]), replies)
        for store in stores:
            await store.aclose()


async def test_a_server_that_is_killed_and_restarted_only_causes_a_delay() -> None:
    with own_server() as server:
        url = f"{url_of_schema(server.url, new_schema())}&timeout={PATIENCE_SECONDS:g}"
        async with Journal.open(url) as journal:
            stream = journal.event_stream("a", UntypedEvent)
            await stream.persist(UntypedEvent("Happened", 1))
            server.kill()
            async with anyio.create_task_group() as group:
                group.start_soon(stream.persist, UntypedEvent("Happened", 2))
                await anyio.to_thread.run_sync(server.start)
            assert [event.data for event in await stream.query().run_collect()] == [1, 2]


@pytest.mark.parametrize("end", ["kill", "stop"])
async def test_a_server_that_stays_unavailable_is_an_error_within_the_documented_time_and_loses_nothing(end) -> None:
    with own_server() as server:
        url = f"{url_of_schema(server.url, new_schema())}&timeout=0.3"
        async with Journal.open(url) as journal:
            stream = journal.event_stream("a", UntypedEvent)
            await stream.persist(UntypedEvent("Happened", 1))
            getattr(server, end)()
            with pytest.raises(StorageError, match=r"^cannot connect to .* nothing was written"):
                await stream.persist(UntypedEvent("Happened", 2))
            with pytest.raises(StorageError, match="cannot connect to"):
                await stream.query().run_collect()
            with pytest.raises(StorageError, match="cannot connect to"):
                await PostgresStore.open(url)
            server.start()
            await stream.persist(UntypedEvent("Happened", 3))
            assert [event.data for event in await stream.query().run_collect()] == [1, 3]


@pytest.mark.soak
async def test_a_server_that_hangs_is_an_error_within_the_documented_time_and_is_used_again_afterwards(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(postgres_address, "MARGIN_SECONDS", 0.5)
    with own_server() as server:
        url = f"{url_of_schema(server.url, new_schema())}&timeout=0.3&statement_timeout=0.3&connect_timeout=2"
        async with opened_at_last(url) as journal:
            stream = journal.event_stream("a", UntypedEvent)
            await at_last(lambda: stream.persist(UntypedEvent("Happened", 1), event_id="1"))
            assert len(await at_last(stream.query().run_collect)) == 1
            with server.hanging(), anyio.fail_after(PATIENCE_SECONDS):
                with pytest.raises(StorageError, match=r"did not answer within 0\.8 s|timeout expired"):
                    await stream.persist(UntypedEvent("Happened", 2))
                with pytest.raises(StorageError, match=r"did not answer within 0\.8 s|timeout expired"):
                    await stream.query().run_collect()
            await at_last(lambda: stream.persist(UntypedEvent("Happened", 3), event_id="3"))
            found = [event.data for event in await at_last(stream.query().run_collect)]
            assert [number for number in found if number != 2] == [1, 3]


async def test_no_position_appears_behind_a_reader_however_slow_a_transaction_is(url: str) -> None:
    """The gap problem: readers must get a transaction that took its positions first but commits last."""
    async with Journal.open(url) as slow_journal, Journal.open(url) as journal, Journal.open(url) as reading:
        seen: list[int] = []

        async def slowly(n: int) -> None:
            store = slow_journal.store
            assert isinstance(store, PostgresStore)
            # This slow statement shares a commit with the neighbouring events.
            await store._write(lambda connection: connection.execute("SELECT pg_sleep(0.05)"))
            await slow_journal.event_stream(f"slow-{n}", UntypedEvent).persist(UntypedEvent("Happened", n))

        async def persist(n: int) -> None:
            await slow_journal.event_stream("a", UntypedEvent).persist(UntypedEvent("Happened", n))
            await journal.event_stream("b", UntypedEvent).persist(UntypedEvent("Happened", n))

        with anyio.fail_after(PATIENCE_SECONDS):
            async with anyio.create_task_group() as group:
                records = reading.live_records(event_type=UntypedEvent).take(60).map(lambda record: record.position)
                group.start_soon(records.run_for_each, seen.append)
                for n in range(20):
                    group.start_soon(slowly, n)
                    group.start_soon(persist, n)
        assert seen == list(range(1, 61))


async def test_a_lock_that_is_never_released_is_a_clear_error(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(postgres_address, "LOCK_SECONDS", 0.2)
    async with Journal.open(url) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        with psycopg.connect(postgres_address.PostgresAddress.parse(url).conninfo) as other:
            schema = postgres_address.PostgresAddress.parse(url).schema
            other.execute(f"SELECT 1 FROM {schema}.journal FOR UPDATE".encode())
            with pytest.raises(JournalBusyError, match="nothing was written"):
                await stream.persist(UntypedEvent("Happened", 1))
        await stream.persist(UntypedEvent("Happened", 2))
        assert [event.data for event in await stream.query().run_collect()] == [2]


async def test_a_statement_that_takes_too_long_is_an_error_and_the_next_one_works(url: str) -> None:
    async with opened_at_last(f"{url}&statement_timeout=0.2") as journal:
        stream = journal.event_stream("a", UntypedEvent)
        await at_last(lambda: stream.persist(UntypedEvent("Happened", 1), event_id="1"))
        with psycopg.connect(postgres_address.PostgresAddress.parse(url).conninfo) as other:
            schema = postgres_address.PostgresAddress.parse(url).schema
            other.execute(f"LOCK TABLE {schema}.event IN ACCESS EXCLUSIVE MODE".encode())
            for attempt in (lambda: stream.persist(UntypedEvent("Happened", 2)), stream.query().run_collect):
                with pytest.raises(JournalBusyError, match=r"took too long; nothing was written.*statement timeout"):
                    await attempt()
        await at_last(lambda: stream.persist(UntypedEvent("Happened", 3), event_id="3"))
        assert [event.data for event in await at_last(stream.query().run_collect)] == [1, 3]


async def test_a_damaged_row_is_reported_and_not_served(url: str) -> None:
    async with Journal.open(url) as journal:
        stream = journal.event_stream("a", UntypedEvent)
        for n in range(3):
            await stream.persist(UntypedEvent("Happened", n))
        of(url, "UPDATE event SET payload = '\\x05' WHERE position = 2")
        with pytest.raises(Exception, match="record at position 2: does not match its checksum"):
            await stream.query().run_collect()
        of(url, "DELETE FROM event WHERE position = 2")
        with pytest.raises(Exception, match="number 2 is missing"):
            await stream.query().run_collect()
        with pytest.raises(Exception, match="position 2: is missing"):
            await journal.records(event_type=UntypedEvent).run_collect()
