"""Batches that the server places are stored once, and as a lone writer would store them.

`tests/contract/test_postgres_store.py` also runs the store's contract with such batches.
"""

import re
from random import Random

import anyio
import pytest
from msgspec.structs import replace

from calliope.errors import CalliopeError, CorruptJournalError, ExpectedVersionError, StorageError, StreamKindError
from calliope.limits import POSITION_MAX
from calliope.stores.lanes.commit_lane import Pending
from calliope.stores.postgres.client import address
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.reading.reader import PostgresReader
from calliope.stores.postgres.writing.relative import RelativeBatch
from calliope.stores.postgres.writing.transactions import Transactions
from calliope.stores.record import NewEvent, StoredType
from calliope.testing.everything import everything
from calliope.testing.requests import append_of
from tests.helpers.pgbouncer import pgbouncer
from tests.helpers.postgres import own_server, url_of_schema
from tests.helpers.waiting import until
from tests.integration.postgres import statements
from tests.integration.postgres.workers import absent_standby, fleet, in_one_queue, stores, waiting_for_standby

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
def answers(monkeypatch):
    """For each relative batch that got an answer: "written", "rejected" or "declined"."""
    answers, write = [], RelativeBatch.write

    def write_and_note(*arguments):
        answer = write(*arguments)
        answers.append("declined" if answer is None else "written" if answer.records else "rejected")
        return answer

    monkeypatch.setattr(RelativeBatch, "write", write_and_note)
    return answers


async def stream_ids(store):
    return [record.stream_id for record in await everything(store) if record.stream_id != "warm"]


def random_request(chance, names):
    request = append_of(
        chance.choice(names),
        *[b"\xc4\x02" + chance.randbytes(2) for _ in range(chance.choice([1, 1, 2, 5]))],
        tags=tuple(chance.sample(["a", "b", 'ç"{,}'], chance.choice([0, 1, 2]))),
        metadata=chance.choice([None, {"k": "é" * chance.randrange(300)}]),
        expected_version=chance.choice([None] * 8 + [0, 1, 2]),
        event_id=chance.choice([None, None, f"id-{chance.randrange(9)}"]),
    )
    if chance.random() < 0.2:  # several types in one row
        last = NewEvent(StoredType("Other", 2), b"\x01", request.events[-1].attributes)
        return replace(request, events=[*request.events, last]) if len(request.events) > 1 else request
    return request


def committed(store, requests):
    """Commit requests as one batch, which callers could not arrange for certain. Return each reply or error."""
    batch = [Pending(request, None) for request in requests]
    store._writer.commit(batch)
    return [pending.reply if pending.error is None else repr(pending.error) for pending in batch]


async def test_workers_answer_and_store_the_same_as_in_the_usual_way(url, answers):
    chance, alone = Random(1), url.replace("schema=", "schema=lone_")
    async with stores(alone, url, url) as (lone, *workers):
        lone._writer._transactions.foreseen = lone._writer._transactions.relative = lambda *_: None
        worker = workers[0]
        for turn in range(200):
            names = [f"ß'{turn // 10}-{number}" for number in range(3)]
            requests = [random_request(chance, names) for _ in range(chance.choice([1, 1, 2, 4]))]
            if chance.random() < (0.6 if turn < 100 else 0.08):  # later, a worker is alone long enough to notice
                worker = workers[worker is workers[0]]
            assert committed(worker, requests) == committed(lone, requests), turn
            if turn % 25 == 4:
                for store in (lone, chance.choice(workers)):
                    await store.delete_stream(names[0])
    for table in ("event", "event_key", "event_tag", "event_type", "stream"):
        rows = f"SELECT array_agg(md5(whole::text) ORDER BY whole::text) FROM {table} AS whole"
        assert statements.value_of(url, rows) == statements.value_of(alone, rows), table
    assert (answers.count("written") > 60, answers.count("declined") > 10, "rejected" in answers) == (True,) * 3


async def test_the_checksum_is_right_at_any_place(url, answers):
    chance = Random(2)
    async with fleet(url, url) as (one, other):
        for bits in range(4, 64):
            head, version = (
                chance.randrange(2 ** (bits - 1), 2**bits - 5),
                chance.getrandbits(67 - bits) % (POSITION_MAX - 5),
            )
            await other.append(replace(append_of(f"s{bits}"), starts_after=version))
            statements.of(url, f"UPDATE journal SET head = greatest(head, {head})")
            answers.clear()
            records = await one.append(append_of(f"s{bits}", b"\xc4\x02" + chance.randbytes(2), b"\x01"))
            assert answers == ["written"]
            assert (await other.read_stream(f"s{bits}", after=version + 1, limit=9)).records == records


@pytest.mark.parametrize("is_pooled", [False, True])
async def test_each_waiter_sees_what_was_committed_while_it_waited(running, url, answers, monkeypatch, is_pooled):
    monkeypatch.setattr(address, "LOCK_SECONDS", statements.PATIENCE_SECONDS)
    with pgbouncer(running.url, size=6) as pooled:
        used = url_of_schema(pooled, PostgresAddress.parse(url).schema) if is_pooled else url
        async with fleet(*[used] * 4) as workers:
            answers.clear()
            requests = [append_of("a", expected_version=version) for version in (0, None, 0, 2)]
            calls = [store.append(request) for store, request in zip(workers, requests, strict=True)]
            first, second, third, fourth = await in_one_queue(url, calls)
    assert [(each.position, each.sequence_number) for (each,) in (first, second, fourth)] == [(13, 1), (14, 2), (15, 3)]
    assert (type(third), third.actual) == (ExpectedVersionError, 2)
    assert sorted(answers) == ["rejected", "written", "written", "written"]


async def test_an_id_with_a_replicated_stream_is_left_to_the_usual_way(url, answers):
    async with fleet(url, url) as (one, other):
        await other.append(append_of("a"))
        statements.of(url, "UPDATE stream SET kind = 'replicated' WHERE stream_id = 'a'")
        with pytest.raises(StreamKindError):
            await one.append(append_of("a"))
    assert answers[-1] == "declined"


async def test_a_batch_whose_answer_is_lost_is_acknowledged_although_its_stream_is_deleted(url, monkeypatch):
    write = RelativeBatch.write

    def write_and_lose(relative, connection, *arguments):
        write(relative, connection, *arguments)
        other._writer.commit([Pending(append_of("c"), None)])
        statements.of(url, "DELETE FROM event WHERE position BETWEEN 7 AND 9")
        for pending, _ in relative._requests:
            pending.reply = None
        connection.close()
        connection.execute("SELECT")

    async with fleet(url, url) as (one, other):
        other._writer._transactions.relative = lambda *_: None
        monkeypatch.setattr(RelativeBatch, "write", write_and_lose)
        replies = committed(one, [append_of("warm"), append_of("new"), append_of("warm")])
    assert [(each.position, each.sequence_number) for (each,) in replies] == [(7, 7), (8, 1), (9, 8)]
    assert statements.value_of(url, "SELECT head FROM journal") == 10
    assert statements.value_of(url, "SELECT count(*) FROM writer") == 0


@pytest.mark.parametrize("arrives", ["before the repetition", "after it", "after the close"])
async def test_a_batch_that_arrives_after_its_writer_has_asked_is_void(url, monkeypatch, arrives):
    write, prepared, late, answers = RelativeBatch.write, Transactions.prepared, [], []

    def lose(relative, connection, *arguments):
        late.append((relative, arguments))
        connection.close()
        connection.execute("SELECT")

    def arrive():
        ((relative, arguments),) = late
        with PostgresAddress.parse(url).connect() as connection:
            PostgresReader(connection).head()
            answers.append(write(relative, connection, *arguments))

    async with fleet(url, url) as (one, _):
        monkeypatch.setattr(RelativeBatch, "write", lose)
        if arrives == "before the repetition":
            monkeypatch.setattr(Transactions, "prepared", lambda *arguments: arrive() or prepared(*arguments))
        assert [record.position for record in await one.append(append_of("a"))] == [7]
        if arrives == "after it":
            arrive()
    if arrives == "after the close":
        arrive()
    assert (answers, statements.value_of(url, "SELECT head FROM journal")) == ([None], 7)


async def test_nothing_is_written_to_a_journal_that_has_become_shorter(url, answers):
    async with fleet(url, url) as (_, last):
        statements.of(url, "DELETE FROM event WHERE position = 6; UPDATE journal SET head = 5")
        with pytest.raises(CorruptJournalError, match="position 6 was acknowledged"):
            await last.append(append_of("a"))
    assert (answers[-1], statements.value_of(url, "SELECT head FROM journal")) == ("declined", 5)


async def test_a_writer_whose_row_was_deleted_adds_it_again(url, answers):
    async with fleet(url, url) as (one, other):
        statements.of(url, "DELETE FROM writer")
        answers.clear()
        for store in (one, other, one):
            await store.append(append_of("a"))
    assert answers == ["declined", "declined", "written"]


async def test_a_commit_that_fails_after_the_statement_has_answered_is_not_acknowledged(url):
    async with fleet(url, url) as (one, _):
        statements.of(
            url,
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not today'; END $$;"
            " CREATE CONSTRAINT TRIGGER late AFTER INSERT ON event INITIALLY DEFERRED FOR EACH ROW"
            " WHEN (new.payload = '\\x02') EXECUTE FUNCTION refuse()",
        )
        with pytest.raises(StorageError, match=r"nothing was written.*not today"):
            await one.append(append_of("a", b"\x02"))
        await one.append(append_of("b"))
        assert (await stream_ids(one), one.reconnections) == (["b"], 0)


async def test_the_statements_are_prepared_again_after_the_driver_has_dropped_them(url, answers):
    async with fleet(url, url) as (one, _):
        one._writer._connection.execute("DEALLOCATE ALL", prepare=False)
        answers.clear()
        await one.append(append_of("a"))
        assert (answers, await stream_ids(one), one.reconnections) == (["written"], ["a"], 0)


async def test_a_write_waits_for_the_standby_and_a_conflict_does_not():
    with own_server() as server:
        async with fleet(*[server.url] * 2) as (one, other), anyio.create_task_group() as tasks:
            with absent_standby(server.url):
                with pytest.raises(CalliopeError, match="warm"):
                    await other.append(append_of("warm", expected_version=1))
                tasks.start_soon(one.append, append_of("a"))
                await until(lambda: waiting_for_standby(server.url))
                assert (await stream_ids(other), one.tail.position <= 6) == ([], True)


async def test_a_plan_from_tiny_tables_reads_few_rows_of_large_ones(url, answers):
    async with fleet(url, url) as (one, other):
        tables = "stream", "event", "event_key"
        statements.of(
            url, "".join(f"ALTER TABLE {each} SET (autovacuum_enabled = off); ANALYZE {each};" for each in tables)
        )
        for number in range(8):
            await (one, other)[number % 2].append(append_of("long", event_id=f"early-{number}"))
        committed(other, [append_of(name, event_id=f"id-{n}") for n in range(500) for name in ("long", f"s{n}")])
        await one.append(append_of("long"))
        await other.append(append_of("long"))
        connection, plans = one._writer._connection, []
        connection.add_notice_handler(lambda notice: plans.append(notice.message_primary))
        connection.execute("LOAD 'auto_explain'")
        for setting in ("min_duration = 0", "analyze = on", "level = notice", "format = json"):
            connection.execute(f"SET auto_explain.log_{setting}")
        await one.append(append_of("long", event_id="last"))
        assert answers[-1] == "written"
    counts = [int(float(count)) for count in re.findall(r'"(?:Actual Rows|Rows Removed by \w+)": ([\d.]+)', plans[1])]
    assert 0 < max(counts) < 64
