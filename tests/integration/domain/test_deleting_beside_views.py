"""Streams are not deleted if the next erasure would drop their rows from a view."""

import json
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated

import anyio
import pytest

from calliope import Journal, ViewNeedsEventsError
from calliope.domain import InMemory, Projection, Retention, RetentionRule, SqlView
from calliope.inspection import give_up_view
from calliope.personal import Personal
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from calliope.testing import ManualClock
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

ORDERS = {"prefix": "order-", "whole_streams": True}


@dataclass
class Sold:
    customer: str
    email: Annotated[str | None, Personal("customer")]


@dataclass
class Clicked:
    page: str


@pytest.fixture
async def shop(tmp_path):
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "keys.db") as journal:
        for name in "ab":
            await journal.event_stream(f"order-{name}", Sold).persist(Sold(name, f"{name}@example.org"))
        await journal.event_stream("visit-1", Clicked).persist(Clicked("/"))
        yield journal


@pytest.fixture
async def view(tmp_path):
    async with SqlView(tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS sale (customer TEXT, email TEXT)") as opened:
        yield opened


async def run_sales(journal, view, *, has_handler=False, **options):
    sales = Projection("sales", journal, view, **options)
    sales.on(Sold)(lambda sold, rows: rows.write("INSERT INTO sale VALUES (:customer, :email)", **vars(sold.data)))
    if has_handler:
        sales.on_forgotten(lambda name, rows: rows.write("DELETE FROM sale WHERE customer = :name", name=name))
    await sales.catch_up()


@pytest.mark.parametrize("choice", [{"prefix": "o"}, {"stream_id": "order-a"}, {"older_than": timedelta(0)}])
async def test_the_deletion_is_refused_until_the_view_has_a_handler(shop, view, choice):
    await run_sales(shop, view)
    with pytest.raises(ViewNeedsEventsError, match=r"'sales'.*'order-a'.*on_forgotten"):
        await shop.delete_events(**choice, whole_streams=True)
    assert await shop.event_stream("order-a", Sold).version() == 1
    await run_sales(shop, view, has_handler=True)
    assert (await shop.delete_events(**choice, whole_streams=True)).streams
    await shop.forget("b")
    await run_sales(shop, view, has_handler=True)
    assert [row[0] for row in await view.fetch("SELECT customer FROM sale")] == ["a"]


@pytest.mark.parametrize(
    "options", [{"skip_removed": True}, {"keeps_personal_data": False}, {"prefix": "other-"}, {"tags": "red"}]
)
async def test_a_view_that_loses_nothing_or_accepts_it_is_no_obstacle(shop, view, options):
    await run_sales(shop, view, **options)
    assert (await shop.delete_events(**ORDERS)).streams == 2


async def test_other_streams_and_streams_that_stay_are_no_obstacle(shop, view):
    await run_sales(shop, view)
    for stream_id, event, tags in (("mixed", Sold("c", None), "old"), ("mixed", Clicked("/"), ())):
        await shop.event_stream(stream_id, Sold | Clicked).persist(event, tags=tags)
    assert (await shop.delete_events(tags="old", whole_streams=True)).streams == 0
    assert (await shop.delete_events(older_than=timedelta(days=1), whole_streams=True)).streams == 0
    assert (await shop.delete_events(prefix="visit-", whole_streams=True)).streams == 1
    assert await shop.delete_stream("order-a")
    assert (await shop.delete_events(**ORDERS, views_may_lose_rows=True)).streams == 1


async def test_a_view_that_is_in_memory_or_given_up_is_no_obstacle(shop, view):
    await run_sales(shop, view)
    await give_up_view(shop, "sales")
    count = Projection("count", shop, InMemory(list))
    count.on(Sold)(lambda sold, found: found.append(sold))
    await count.catch_up()
    assert (await shop.delete_events(**ORDERS)).streams == 2


async def test_a_rule_is_refused_on_its_first_day_before_any_rule_deletes(shop, view):
    await run_sales(shop, view)
    visits = RetentionRule("delete", older_than=timedelta(0), prefix="visit-", whole_streams=True)
    with pytest.raises(ViewNeedsEventsError):
        await Retention(shop, visits, RetentionRule("delete", older_than=timedelta(days=365), **ORDERS)).apply()
    orders = RetentionRule("delete", older_than=timedelta(0), views_may_lose_rows=True, **ORDERS)
    assert (await Retention(shop, visits, orders).apply()).streams == 3


@pytest.mark.parametrize("has_handler", [True, False])
async def test_a_run_waits_for_a_projection_that_starts_beside_it(shop, view, has_handler, caplog):
    await run_sales(shop, view)
    caplog.set_level("INFO")
    clock = ManualClock()
    retention = Retention(shop, RetentionRule("delete", older_than=timedelta(0), **ORDERS), clock=clock)

    async def start():
        async with retention.running():
            await until(lambda: "asks again" in caplog.text)
            await run_sales(shop, view, has_handler=has_handler)
            await clock.advance(10)
            with anyio.fail_after(30):
                await until(lambda: "streams=2" in caplog.text)

    if has_handler:
        await start()
    else:
        with pytest.raises(ViewNeedsEventsError):
            await start()


@for_each_sample("rebuilt-view-1.json")
async def test_the_stored_sample_refuses(shop, sample):
    note = json.loads(sample.read_text())
    stored = StoredSnapshot(note["id"], 1, StoredType(*note["type"]), 0, bytes.fromhex(note["payload"]))
    await shop.store.save_snapshot(stored)
    with pytest.raises(ViewNeedsEventsError):
        await shop.delete_events(**ORDERS)
