"""Each message that grows is divided, or refused before its commit. No write leaves a journal that is blocked.

Most tests run in an account whose messages are much smaller than those of its server.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing

import msgspec
import pytest

from calliope import Journal
from calliope.errors import CorruptJournalError, StorageError
from calliope.stores.nats import NatsStore
from calliope.stores.nats.client import connection
from calliope.stores.nats.replica.parts import read_parts, store_parts
from calliope.stores.nats.replica.redo import Redo
from calliope.stores.nats.streams import subjects_of
from calliope.stores.record import Selection
from calliope.stores.versioned import Item, log_entry
from calliope.testing.everything import everything
from calliope.testing.log_entries import events
from calliope.testing.requests import append_of
from crdts import VersionVector
from tests.data.stored.write_fact_parts import FACTS
from tests.helpers import nats
from tests.helpers.samples import for_each_sample
from tests.integration.journals.sample_journals import nats_urls
from tests.integration.nats.growing import GROWING, LIMIT, Sold, content, sales
from tests.integration.nats.server_requests import PATIENCE_SECONDS, asked

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

NAMES_THE_LIMIT = rf"accepts only {LIMIT} bytes in one message \(max_payload\); nothing was written"


@pytest.fixture(scope="module")
def running() -> Iterator[nats.OwnServer]:
    with nats.own_server(account_bytes=LIMIT) as server:
        yield server


@pytest.fixture
async def store(url: str) -> AsyncIterator[NatsStore]:
    async with aclosing(await NatsStore.open(url)) as store:
        yield store


@pytest.mark.parametrize("grow", GROWING, ids=lambda grow: grow.__name__)
async def test_what_outgrows_a_message_is_divided(url, grow):
    async with Journal.open(url) as journal:
        check = await grow(journal)
        await check(journal)
        assert journal.store._connection.number == 1  # a server drops a client whose message is too large
    async with Journal.open(url) as journal:
        await check(journal)
        await sales(journal, "later", stream_id="other").persist(Sold())


async def plain_event(journal: Journal, size: int) -> None:
    await journal.event_stream("plain", Sold).persist(Sold(bytes(size)))


async def last_event_of_a_request(journal: Journal, size: int) -> None:
    await journal.event_stream("plain", Sold).persist([Sold(bytes(LIMIT // 2)), Sold(bytes(size))], event_id=str(size))


async def replicated_event(journal: Journal, size: int) -> None:
    await sales(journal, "till").persist(Sold(bytes(size)))


async def metadata(journal: Journal, size: int) -> None:
    await sales(journal, "till").persist(Sold(), metadata={"note": "x" * size})


async def received_event(journal: Journal, size: int) -> None:
    change = events("received", writer=f"rome-{size}", payload=msgspec.msgpack.encode(bytes(size)))
    await journal.store.receive([log_entry(f"rome-{size}~1", 1, "events", [change])])


@pytest.mark.parametrize("write", [plain_event, last_event_of_a_request, replicated_event, metadata, received_event])
async def test_what_cannot_be_divided_is_refused_with_the_limit(url, write: Callable[[Journal, int], Awaitable[None]]):
    async with Journal.open(url) as journal:
        await write(journal, 1)
        head = await journal.head()
        with pytest.raises(StorageError, match=NAMES_THE_LIMIT):
            await write(journal, LIMIT)
        assert (await journal.head(), journal.store._connection.number) == (head, 1)
    async with Journal.open(url) as journal:
        assert await journal.head() == head
        await write(journal, LIMIT - 1_000)


@pytest.mark.parametrize("write", [plain_event, replicated_event])
async def test_no_size_near_the_limit_breaks_the_connection_or_the_journal(url, write):
    """Headers count for the limit."""
    async with Journal.open(url) as journal:
        refusals = []
        for size in range(LIMIT - 900, LIMIT, 13):
            try:
                await write(journal, size)
            except StorageError as error:
                refusals.append(str(error))
        assert 0 < len(refusals) < 60
        assert all("(max_payload); nothing was written" in each and "earlier" not in each for each in refusals)
        assert journal.store._connection.number == 1


async def test_a_refused_event_does_not_affect_the_writes_beside_it(url):
    async with Journal.open(url) as journal:

        async def refused() -> None:
            with pytest.raises(StorageError, match=NAMES_THE_LIMIT):
                await replicated_event(journal, LIMIT)

        await asyncio.gather(replicated_event(journal, 1), refused(), replicated_event(journal, 2))
        assert await sales(journal, "reader").query().run_collect() == [Sold(bytes(1)), Sold(bytes(2))]


async def test_a_block_whose_summary_is_too_large_is_searched_and_does_not_stop_the_summaries(url, monkeypatch):
    monkeypatch.setattr("calliope.stores.nats.removed.gaps.BLOCK_MESSAGES", 128)
    async with aclosing(await NatsStore.open(url)) as store:
        monkeypatch.setattr(store._summariser, "start", lambda: None)
        for number in range(257):
            await store.append(append_of("a", tags=tuple(f"{number}-{tag:02}" for tag in range(64))))

        assert [await store._run(store._summariser.write_next) for _ in range(3)] == [True, True, False]
        assert len(await everything(store, Selection(tags=frozenset({"7-07"})))) == 1


async def test_the_types_of_a_commit_count_for_its_messages():
    items = tuple(Item(f"{number}".ljust(250, "x"), 1, b"\x01") for number in range(4_096))
    change = msgspec.structs.replace(events(), items=items)
    with nats.own_server() as server:
        async with aclosing(await NatsStore.open(f"{server.url}/shop")) as store:
            await store.receive([log_entry("rome~1", 1, "events", [change])])
            assert [each.type.name for each in await everything(store)] == [item.type_name for item in items]


async def test_a_fact_that_jetstream_cannot_store_is_divided_although_the_server_accepts_it():
    fact = content(33 * 1024 * 1024)
    with nats.own_server(more="max_payload: 64MB") as server:
        async with aclosing(await NatsStore.open(f"{server.url}/shop?timeout={PATIENCE_SECONDS}")) as store:
            await store.remember("large", fact)
            assert await store.remembered() == {"large": fact}


# Parts


async def parts_of_facts(store: NatsStore) -> list[str]:
    name = store.address.name
    return await store._run(lambda: subjects_of(store._connection, f"{name}_notes", f"calliope.{name}.n.q.>"))


@pytest.mark.parametrize("by_other", [False, True], ids=["by the same process", "by another"])
@pytest.mark.parametrize(("size", "parts"), [(None, 0), (10, 0), (LIMIT, 2)])
async def test_the_parts_of_a_replaced_fact_are_removed(url, store, size, parts, by_other):
    fact = None if size is None else content(size)
    await store.remember("kept", content(LIMIT))
    await store.remember("replaced", content(3 * LIMIT))
    async with aclosing(await NatsStore.open(url)) as other:
        await (other if by_other else store).remember("replaced", fact)

    assert await store.remembered() == {"kept": content(LIMIT)} | ({"replaced": fact} if fact else {})
    assert len(await parts_of_facts(store)) == 2 + parts


async def test_a_reader_gets_the_new_fact_if_the_parts_are_replaced_under_it(url, store, monkeypatch):
    await store.remember("fact", content(2 * LIMIT))
    notes = store._log_reader._notes

    async def after_a_replacement(*arguments):
        monkeypatch.undo()
        await notes.put_fact(2, "fact", content(3 * LIMIT))
        return await read_parts(*arguments)

    monkeypatch.setattr("calliope.stores.nats.replica.notes.read_parts", after_a_replacement)
    assert await store.remembered() == {"fact": content(3 * LIMIT)}


async def test_a_damaged_part_of_a_fact_is_reported(url, store):
    await store.remember("fact", content(2 * LIMIT))
    await asked(url, (await parts_of_facts(store))[0], b"other bytes")
    with pytest.raises(CorruptJournalError, match="the fact 'fact' does not match its checksum"):
        await store.remembered()


@pytest.mark.parametrize("first", [content(LIMIT)[:100], b"of a lost commit"], ids=["shorter", "other content"])
async def test_parts_continue_those_of_a_process_with_another_limit(url, store, first):
    notes, whole = store._log_reader._notes, content(LIMIT)

    def subject_of(index: int) -> str:
        return store._subjects.of_fact_part("fact", 1, index)

    await asked(url, subject_of(0), first)
    count = len(await store._run(lambda: store_parts(notes._publisher, notes.stream, subject_of, whole)))

    assert await store._run(lambda: read_parts(notes.stream, subject_of, count)) == whole
    assert (await store._run(lambda: read_parts(notes.stream, subject_of, 1)) == first) == whole.startswith(first)


async def test_the_next_process_completes_a_fact_whose_parts_are_stored_only(url, store, monkeypatch):
    async def dying(*arguments):
        await store_parts(*arguments)
        raise StorageError("the process has died")

    monkeypatch.setattr("calliope.stores.nats.replica.notes.store_parts", dying)
    with pytest.raises(StorageError, match="is in the replica's log"):
        await store.remember("fact", content(2 * LIMIT))
    await store.aclose()
    monkeypatch.undo()
    async with aclosing(await NatsStore.open(url)) as later:
        assert await later.remembered() == {"fact": content(2 * LIMIT)}


@for_each_sample("fact-parts-1")
async def test_the_stored_sample_of_a_fact_in_parts_is_read_and_replaced(sample, tmp_path):
    with nats_urls(sample, tmp_path) as (url, _):
        async with aclosing(await NatsStore.open(url)) as store:
            assert (await store.remembered(), len(await parts_of_facts(store))) == (FACTS, 3)
            await store.remember("large", b"now small")
            assert (await store.remembered(), await parts_of_facts(store)) == (FACTS | {"large": b"now small"}, [])


# A limit that changes


def restart(server: nats.OwnServer, limit: int) -> None:
    server.stop()
    server.limit_account(limit)
    server.start()


async def die(*_arguments, **_options):
    raise StorageError("the process has died")


async def test_a_process_with_a_higher_limit_completes_half_of_the_events(monkeypatch):
    sold = [Sold(content(LIMIT // 2 + number)) for number in range(4)]
    stored = Redo._stored

    async def only_once(*arguments):
        monkeypatch.setattr(Redo, "_stored", die)
        return await stored(*arguments)

    with nats.own_server(account_bytes=LIMIT) as server:
        monkeypatch.setattr("calliope.stores.nats.replica.redo.BATCH_MESSAGES_MAX", 1)
        monkeypatch.setattr(Redo, "_stored", only_once)
        async with Journal.open(f"{server.url}/shop") as journal:
            with pytest.raises(StorageError, match="is in the replica's log"):
                await sales(journal, "till").persist(sold)
        monkeypatch.undo()
        restart(server, 10 * LIMIT)
        async with Journal.open(f"{server.url}/shop") as journal:
            assert await sales(journal, "reader").query().run_collect() == sold


async def test_a_commit_that_a_lowered_limit_cannot_complete_leaves_the_journal_readable(monkeypatch):
    with nats.own_server(account_bytes=10 * LIMIT) as server:
        url = f"{server.url}/shop"
        async with Journal.open(url) as journal:
            await replicated_event(journal, 1)
            monkeypatch.setattr(Redo, "_add", die)
            with pytest.raises(StorageError, match="is in the replica's log"):
                await replicated_event(journal, 2 * LIMIT)
        monkeypatch.undo()
        restart(server, LIMIT)
        async with Journal.open(url) as journal:
            assert await sales(journal, "reader").query().run_collect() == [Sold(bytes(1))]
            await plain_event(journal, 1)
            with pytest.raises(StorageError, match=f"an earlier write must be completed first.*{NAMES_THE_LIMIT}"):
                await replicated_event(journal, 2)
        restart(server, 10 * LIMIT)
        async with Journal.open(url) as journal:
            await replicated_event(journal, 2)
            found = await sales(journal, "reader").query().run_collect()
            assert [len(each.receipt) for each in found] == [1, 2 * LIMIT, 2]


@pytest.mark.parametrize("write", [plain_event, replicated_event, received_event])
async def test_a_refused_write_succeeds_after_a_reload_has_raised_the_limit(write, monkeypatch):
    monkeypatch.setattr(connection, "LIMIT_SECONDS", 0.0)
    monkeypatch.setattr(connection, "LIMIT_FACTOR", 0)
    with nats.own_server(account_bytes=LIMIT) as server:
        async with Journal.open(f"{server.url}/shop") as journal:
            with pytest.raises(StorageError, match=NAMES_THE_LIMIT):
                await write(journal, 2 * LIMIT)
            assert journal.store._connection.number == 1
            server.reload(f"max_payload: {LIMIT}", f"max_payload: {4 * LIMIT}")
            others = [journal.event_stream(f"other-{number % 9}", Sold).persist(Sold()) for number in range(99)]
            await asyncio.gather(*others[:50], write(journal, 2 * LIMIT), *others[50:])
            assert len(await everything(journal.store)) == 100


async def test_a_reload_can_raise_the_limit_of_the_server_too():
    with nats.own_server(more="max_payload: 1MB") as server:
        async with Journal.open(f"{server.url}/shop") as journal:
            server.reload("max_payload: 1MB", "max_payload: 2MB")
            till, sold = sales(journal, "till"), Sold(content(780_000))
            till.observe(VersionVector({f"{number:0100}": 1 for number in range(3_000)}))
            await till.persist(sold)
            assert await sales(journal, "reader").query().run_collect() == [sold]


async def test_many_refusals_ask_for_the_limit_once_and_keep_the_connection(running, url, monkeypatch):
    monkeypatch.setattr(connection, "LIMIT_SECONDS", PATIENCE_SECONDS)
    async with Journal.open(url) as journal:
        before = running.monitored("varz")["total_connections"]
        for _ in range(3):
            writes = [write(journal, LIMIT) for write in (plain_event, replicated_event) * 5]
            assert all(isinstance(each, StorageError) for each in await asyncio.gather(*writes, return_exceptions=True))
        await plain_event(journal, 1)
        assert (running.monitored("varz")["total_connections"], journal.store._connection.number) == (before + 1, 1)


async def test_a_server_that_accepts_no_second_connection_leaves_the_refusal_as_it_is():
    with nats.own_server(account_bytes=LIMIT, more="max_connections: 9\n") as server:
        async with Journal.open(f"{server.url}/shop") as journal:
            server.reload("max_connections: 9", "max_connections: 1")
            with pytest.raises(StorageError, match=NAMES_THE_LIMIT):
                await plain_event(journal, LIMIT)
            await plain_event(journal, 1)
            assert journal.store._connection.number == 1


async def test_a_running_process_follows_the_limit_of_each_new_connection():
    with nats.own_server(account_bytes=10 * LIMIT) as server:
        async with Journal.open(f"{server.url}/shop?timeout={PATIENCE_SECONDS}") as journal:
            await replicated_event(journal, 2 * LIMIT)
            restart(server, LIMIT)
            with pytest.raises(StorageError, match=NAMES_THE_LIMIT):
                await replicated_event(journal, 2 * LIMIT)
            restart(server, 10 * LIMIT)
            await replicated_event(journal, 2 * LIMIT)
            assert len(await sales(journal, "reader").query().run_collect()) == 2
