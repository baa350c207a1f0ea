"""The server's rules for appending agree with those in Python, and the released ones do not change.

`tests/contract/test_postgres_store.py` also runs the store's contract with offers.
"""

from dataclasses import dataclass
from functools import partial
from random import Random

import pytest

from calliope import CalliopeError, Condition, Journal, Query
from calliope.stores.conditions import JointAppend
from calliope.stores.postgres.client import address
from calliope.stores.postgres.client.address import PostgresAddress
from calliope.stores.postgres.writing.group_commit.definitions import DEFINITIONS
from calliope.stores.postgres.writing.group_commit.offer import _units
from calliope.stores.protocol import AppendRequest, NewEvent
from calliope.stores.record import StoredRecord, StoredType
from calliope.stores.rows.event_rows import row_of
from tests.helpers.samples import STORED
from tests.integration.postgres import statements
from tests.integration.postgres.workers import in_one_queue, stores

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

TABLES = ("event", "event_key", "event_tag", "event_type", "stream")


@dataclass
class Sold:
    amount: int
    note: str


@dataclass
class Returned:
    amount: int


def test_the_released_definitions_do_not_change():
    """Running processes call them. If you need others, add them under the next number."""
    assert DEFINITIONS.lstrip() == (STORED / "group-commit-1.sql").read_text()


def test_offers_know_each_field_of_a_request():
    """If this fails, let `Offer` and `RelativeBatch` handle the new field or take the usual way. Then add it here."""
    assert AppendRequest.__struct_fields__ == (
        *("stream_id", "kind", "events", "timestamp", "expected_version", "event_id", "starts_after"),
    )
    assert NewEvent.__struct_fields__ == ("type", "payload", "attributes")
    assert JointAppend.__struct_fields__ == (
        *("parts", "unless", "after", "versions", "unchecked", "setbacks", "listed"),
        "reconnections",  # the writer checks it before either way
    )


async def test_the_server_corrects_a_checksum_for_any_place(url):
    def checksum(position, number):
        record = StoredRecord(position, "a", number, StoredType("T", 1), 7, payload)
        return row_of(record, 1, (1, 12345))[-1]

    async with stores(f"{url}&group_commit=yes"):
        chance = Random(1)
    with PostgresAddress.parse(url).connect() as connection:
        for bits in range(1, 64):
            position, number = chance.getrandbits(bits), chance.getrandbits(64 - bits)
            payload = chance.randbytes(chance.choice([1, 9, 70_000]))
            first, second = _units(len(payload))
            statement = "SELECT calliope_checksum_1(%s, %s) # calliope_checksum_1(%s, %s)"
            ((change,),) = connection.execute(statement, (position, first, number, second)).fetchall()
            assert checksum(0, 0) ^ change == checksum(position, number)


async def random_call(journal, seed, head):
    """Make a call that depends only on the seed and the head. Return its records or its error."""
    chance = Random(seed)

    def events():
        note = 'é"\\' * chance.choice([0, 0, 0, 10, 10_000])
        return [chance.choice([Sold(seed, note), Returned(seed)]) for _ in range(chance.choice([1, 1, 2, 5]))]

    def tags():
        return chance.sample(["a", "b", 'ç"{,}', f"t{seed // 9}"], chance.choice([0, 1, 2]))

    def options():
        expected = chance.choice([None, None, None, None, 0, 1, 2])
        return {"expected_version": expected, "tags": tags(), "metadata": chance.choice([None, {"k": "v"}])}

    names = [f"ß'{seed // 12}-{number}" for number in chance.sample(range(4), 2)]
    first, second = [journal.event_stream(name, Sold | Returned) for name in names]
    unless = None
    if chance.random() < 0.4:
        unless = Condition(Query(tags=tags() or "a"), after=max(head - chance.choice([0, 0, 1, 2, 6]), 0))
    try:
        if chance.random() < 0.7:
            event_id = chance.choice([None, f"id-{seed % 3}"])
            replies = [await first.persist(events(), event_id=event_id, unless=unless, **options())]
        else:
            changes = first.change(events(), **options()), second.change(events(), **options())
            replies = await journal.persist_all(*changes, unless=unless)
    except (CalliopeError, ValueError) as error:
        return type(error), str(error)
    return [(each.position, each.stream_id, each.sequence_number, each.data) for one in replies for each in one.records]


def first_position(answer):
    return answer[0][0] if isinstance(answer, list) else 0


@pytest.mark.parametrize("together", [1, 3])
async def test_workers_with_group_commit_answer_and_store_the_same_as_a_lone_worker(url, together, offers, monkeypatch):
    """The lone worker repeats the calls of each round, in the order in which they were stored."""
    monkeypatch.setattr(address, "LOCK_SECONDS", statements.PATIENCE_SECONDS)
    shared, alone = f"{url}&group_commit=yes", url.replace("schema=", "schema=lone_")
    for each in (shared, alone):
        async with stores(each):
            statements.of(each, "UPDATE journal SET journal_id = '0123456789abcdef'")
    opened = partial(Journal.open, clock=lambda: 1_800_000_000_000_000)
    async with opened(alone) as lone, opened(shared) as one, opened(shared) as two, opened(shared) as three:
        workers = [one, two, three]
        with PostgresAddress.parse(url).connect() as listening:
            listening.execute(f'LISTEN "{PostgresAddress.parse(url).channel}"')
            for start in range(0, 240, together):
                head, seeds = await lone.head(), range(start, start + together)
                calls = [random_call(workers[seed % 3], seed, head) for seed in seeds]
                answers = await in_one_queue(url, calls) if together > 1 else [await calls[0]]
                # Among concurrent calls, the order of a rejected one is not known. It has changed nothing.
                known = [
                    pair for pair in zip(seeds, answers, strict=True) if together == 1 or isinstance(pair[1], list)
                ]
                for seed, answer in sorted(known, key=lambda pair: first_position(pair[1])):
                    assert answer == await random_call(lone, seed, head), seed
                if start % 30 == 0:
                    for journal in (lone, one):
                        await journal.delete_stream(f"ß'{start // 12}-0")
            listening.execute("SELECT")
            commits = [each.payload for each in listening.notifies(timeout=0) if each.payload.startswith("offers")]
    for table in TABLES:
        rows = f"SELECT array_agg(md5(whole::text) ORDER BY whole::text) FROM {table} AS whole"
        assert statements.value_of(shared, rows) == statements.value_of(alone, rows), table
    assert (offers.count(True) > 80, offers.count(False) > 40) == (True, True)
    assert len(commits) < offers.count(True) - 20 if together > 1 else len(commits) == offers.count(True)
