"""What the tests of an application need: its waiting events, and a new journal in memory for each test."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from calliope import Journal
from calliope.domain import OutboxError
from calliope.domain.outbox import journals
from calliope.domain.outbox.waiting import WaitingEvent
from tests.helpers.outboxes import Placed, Registered, Shop, numbers

pytestmark = pytest.mark.anyio

ADA = Registered("ada", "ada@example.org")


def as_dict(cursor, row):
    return {column[0]: value for column, value in zip(cursor.description, row, strict=True)}


@pytest.mark.parametrize("rows", [None, sqlite3.Row, as_dict])
def test_the_waiting_events_include_those_of_the_open_transaction(folder_in_memory, rows):
    shop = Shop(folder_in_memory / "shop.db", keys=folder_in_memory / "keys.db")
    (event_id,) = shop.add("order", [Placed(1), Placed(2)], tags="shop", metadata={"till": 3})
    committed = [WaitingEvent("order", Placed(each), frozenset(["shop"]), {"till": 3}, event_id) for each in (1, 2)]
    with closing(sqlite3.connect(shop.path)) as connection:
        connection.row_factory = rows
        shop.outbox.add(connection, "member", ADA, event_id="click")
        assert shop.outbox.waiting(connection) == [*committed, WaitingEvent("member", ADA, frozenset(), {}, "click")]
        connection.rollback()
        assert shop.outbox.waiting(connection) == committed


@pytest.mark.slow
@pytest.mark.parametrize("has_other_program", [False, True])
async def test_a_closed_journal_in_memory_leaves_the_outbox_to_the_next(shop, caplog, monkeypatch, has_other_program):
    monkeypatch.setattr(journals, "is_gone", bool)
    for number in range(3):
        if has_other_program:
            monkeypatch.setattr(journals, "this_program", f"program {number}".__str__)
        shop.add("order", number)
        async with Journal.open("memory://") as journal:
            await shop.relay(journal).catch_up()
            assert await numbers(journal, "order") == [number]
    assert not caplog.records


@pytest.mark.parametrize("holder", ["file", "other program"])
async def test_a_journal_in_memory_takes_no_outbox_from_a_journal_that_may_live(shop, folder_in_memory, holder):
    async with Journal.open(folder_in_memory / "journal.db" if holder == "file" else "memory://") as first:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(journals, "this_program", lambda: "another machine 1 1")
            await shop.relay(first).catch_up()
    async with Journal.open("memory://") as journal:
        with pytest.raises(OutboxError, match=f"feeds journal {first.id}, not"):
            await shop.relay(journal).catch_up()


@pytest.mark.slow
async def test_a_backup_from_before_the_first_state_brings_no_deleted_event_back(shop, journal, folder_in_memory):
    shop.execute("DELETE FROM calliope_outbox_state")  # as Alembic creates the table
    shop.add("order-1", 1)
    backup = shutil.copy(shop.path, folder_in_memory / "backup.db")
    await shop.relay(journal).catch_up()
    await journal.delete_stream("order-1")
    shutil.copy(backup, shop.path)
    shop.add("order-2", 2)
    with pytest.raises(OutboxError, match="may have stored this row before"):
        await shop.relay(journal).catch_up()
    assert await numbers(journal, "order-2") == []  # it waits behind the parked row
    relay = shop.relay(journal)
    await relay.discard(*await relay.parked())
    await relay.catch_up()
    assert (await numbers(journal, "order-1"), await numbers(journal, "order-2")) == ([], [2])
