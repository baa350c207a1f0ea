import sqlite3
from contextlib import closing
from dataclasses import dataclass

import pytest

from calliope import EventEncodingError, Journal, event, with_metadata
from calliope.domain import Outbox, OutboxError
from calliope.errors import KeyStoreError
from calliope.inspection import remains_of
from tests.helpers.outboxes import Placed, Registered, Shop, numbers

pytestmark = pytest.mark.anyio

ADA = Registered("ada", "ada@example.org")


async def test_the_journal_gets_the_id_tags_and_metadata_of_the_call(shop, journal):
    with with_metadata(correlation_id="request-1"):
        (event_id,) = shop.add("order", [Placed(1), Placed(2)], tags="shop", metadata={"till": 3})
    with with_metadata(relay="not stored"):
        await shop.relay(journal).catch_up()

    records = await journal.records(tags="shop", event_type=Placed).run_collect()
    assert [each.data for each in records] == [Placed(1), Placed(2)]
    assert [each.id == event_id for each in records] == [True, False]
    assert [dict(each.metadata) for each in records] == [{"correlation_id": "request-1", "till": 3}] * 2
    assert shop.rows == 0


@event("outbox-subscribed", tags="course:{course}")
@dataclass
class Subscribed:
    course: str


async def test_the_journal_gets_the_tags_that_a_class_declares(shop, journal):
    shop.outbox = Outbox(Subscribed)
    shop.add("student", [Subscribed("c1"), Subscribed("c2")], tags="web")
    await shop.relay(journal).catch_up()

    for course in ("c1", "c2"):
        (record,) = await journal.records(tags=f"course:{course}").run_collect()
        assert (record.data, set(record.tags)) == (Subscribed(course), {f"course:{course}", "web"})


async def test_a_stream_stores_a_chosen_id_once(shop, journal):
    assert shop.add("order", 1, 1, event_id="click-1") == ["click-1"] * 2
    await shop.relay(journal).catch_up()
    assert await numbers(journal, "order") == [1]


@pytest.mark.parametrize(
    ("stream_id", "events", "options", "error", "text"),
    [
        ("", Placed(1), {}, ValueError, "stream_id must not be empty"),
        ("calliope:removed", Placed(1), {}, ValueError, "must not start with"),
        ("order", "placed", {}, TypeError, "is not an event"),
        ("order", [], {}, ValueError, "must not be empty"),
        ("order", [Placed(1), Placed("one")], {}, EventEncodingError, "number"),
        ("order", Placed(1), {"metadata": {"a": object()}}, ValueError, "metadata"),
        ("order", Placed(1), {"tags": [""]}, ValueError, "tag must not be empty"),
        ("order", Placed(1), {"event_id": ""}, ValueError, "event_id must not be empty"),
        ("order", ADA, {}, KeyStoreError, r"Outbox\(…, keys="),
    ],
)
def test_bad_input_is_refused_and_the_transaction_continues(shop, stream_id, events, options, error, text):
    with closing(sqlite3.connect(shop.path)) as connection, connection:
        shop.outbox.add(connection, "order", Placed(0))
        with pytest.raises(error, match=text):
            shop.outbox.add(connection, stream_id, events, **options)
    assert shop.rows == 1


async def test_a_wrong_connection_is_refused(shop):
    with pytest.raises(TypeError, match=r"not a builtins\.str"):
        shop.outbox.add("shop.db", "order", Placed(1))
    with closing(sqlite3.connect(shop.path, isolation_level=None)) as connection:
        with pytest.raises(TypeError, match=r"is synchronous: use `outbox\.add"):
            await shop.outbox.add_async(connection, "order", Placed(1))
        with pytest.raises(OutboxError, match="autocommit"):
            shop.outbox.add(connection, "order", Placed(1))
        connection.execute("BEGIN")
        shop.outbox.add(connection, "order", Placed(1))
        connection.execute("ROLLBACK")
    assert shop.rows == 0


@pytest.mark.parametrize("table", ["", "a; DROP TABLE b", "Outbox", "a" * 51, None])
def test_a_table_has_a_plain_name(table):
    with pytest.raises(ValueError, match="table must be"):
        Outbox(Placed, table=table)


@pytest.mark.slow
@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_personal_data_is_encrypted_in_the_row_and_can_be_forgotten_there(tmp_path, is_forgotten):
    shop = Shop(tmp_path / "shop.db", keys=tmp_path / "keys.db")
    shop.add("member", ADA)
    assert b"example.org" not in shop.path.read_bytes()

    async with Journal.open("memory://", keys=tmp_path / "keys.db") as journal:
        if is_forgotten:
            assert await journal.forget("ada") == 1
        await shop.relay(journal).catch_up()

        stream = journal.event_stream("member", Registered)
        assert await stream.query().run_collect() == [Registered("ada", None) if is_forgotten else ADA]
        assert bool(await remains_of(journal, "ada")) != is_forgotten

        shop.add("member", ADA)  # the person returns at once, and gets a new key
        await shop.relay(journal).catch_up()
        assert await stream.query(after=1).run_collect() == [ADA]


@pytest.mark.slow
@pytest.mark.parametrize("keys", [None, "memory://"])
async def test_a_row_waits_for_a_journal_that_has_its_keys(tmp_path, keys):
    shop = Shop(tmp_path / "shop.db", keys=tmp_path / "keys.db")
    shop.add("member", ADA)
    async with Journal.open(tmp_path / "journal.db", keys=keys) as journal:
        with pytest.raises(OutboxError, match="lacks the keys"):
            await shop.relay(journal).catch_up()

    async with Journal.open(tmp_path / "journal.db", keys=tmp_path / "keys.db") as journal:
        relay = shop.relay(journal)
        await relay.retry((await relay.parked())[0])
        await relay.catch_up()
        assert await journal.event_stream("member", Registered).query().run_collect() == [ADA]
