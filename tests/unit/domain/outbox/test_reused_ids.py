"""A committed row whose id belongs to an event of another class is parked, not dropped."""

import sqlite3
from contextlib import closing
from dataclasses import dataclass

import pytest

from calliope import UntypedEvent, event
from calliope.domain import Outbox, OutboxError

pytestmark = pytest.mark.anyio


@dataclass
class TableBooked:
    pass


@event(aliases="BillSettled")
@dataclass
class BillPaid:
    pass


OUTBOX = Outbox(TableBooked | BillPaid)


def add(path, event):
    with closing(sqlite3.connect(path)) as connection, connection:
        OUTBOX.create_table(connection)
        OUTBOX.add(connection, "order", event, event_id="17")


@pytest.mark.parametrize("is_one_batch", [False, True])
async def test_a_row_with_the_id_of_another_class_is_parked(journal, tmp_path, is_one_batch):
    relay = OUTBOX.relay(journal, path := tmp_path / "shop.db")
    add(path, TableBooked())
    if not is_one_batch:
        await relay.catch_up()
    add(path, BillPaid())
    with pytest.raises(OutboxError, match=r"'17' was used for TableBooked .* not for BillPaid"):
        await relay.catch_up()
    assert len(await relay.parked()) == 1
    assert await journal.event_stream("order", TableBooked | BillPaid).query().run_collect() == [TableBooked()]


async def test_a_row_may_repeat_an_event_that_has_the_former_name_of_its_class(journal, tmp_path):
    await journal.event_stream("order", UntypedEvent).persist(UntypedEvent("BillSettled", {}), event_id="17")
    add(path := tmp_path / "shop.db", BillPaid())
    await OUTBOX.relay(journal, path).catch_up()
    assert await journal.event_stream("order", BillPaid).version() == 1
