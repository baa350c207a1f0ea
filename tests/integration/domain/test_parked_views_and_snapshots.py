"""On each store: a corrected `evolve`, and retention and an erasure beside a parked projection."""

from contextlib import ExitStack, asynccontextmanager, nullcontext
from dataclasses import dataclass
from datetime import timedelta
from itertools import count
from typing import Annotated

import pytest

from calliope import Journal
from calliope.domain import InMemory, Projection, ProjectionParkedError, Retention, RetentionRule, SqlView
from calliope.inspection import remains_of
from calliope.personal import Personal
from tests.helpers import nats
from tests.helpers.postgres import new_schema, url_of_schema
from tests.helpers.waiting import until
from tests.unit.domain.ledgers import CORRECTED, FAULTY, Balance, Booked, book, loaded

pytestmark = pytest.mark.anyio

STORES = ["sqlite", "postgres", "nats"]

DELETE = RetentionRule("delete", prefix="visit-", older_than=timedelta(0), whole_streams=True)


@dataclass
class Called:
    customer: str
    address: Annotated[str, Personal("customer")]
    is_bad: bool = False


@pytest.fixture(params=STORES)
def url(request, tmp_path, anyio_backend):
    with ExitStack() as stack:
        if request.param == "sqlite":
            yield tmp_path / "journal.db"
        elif request.param == "postgres":
            yield url_of_schema(request.getfixturevalue("postgres_url"), new_schema())
        else:
            yield nats.url_of_journal(stack.enter_context(nats.server()), nats.new_journal())


class Shop:
    """`calls` has each person that `on_forgotten` has got."""

    def __init__(self, journal, view):
        self.journal, self.view, self.calls, self._numbers = journal, view, [], count()
        self.can_forget = True

    async def call(self, *customers, is_bad=False):
        for name in customers:
            stream = self.journal.event_stream(f"visit-{next(self._numbers)}", Called)
            await stream.persist(Called(name, f"street of {name}", is_bad))

    def projection(self, *, is_repaired=False):
        projection = Projection("visits", self.journal, self.view, attempts=1)

        @projection.on(Called)
        def called(record, rows):
            if record.data.is_bad and not is_repaired:
                raise ValueError("a bad event")
            if isinstance(rows, list):
                rows.append((record.data.customer, record.data.address))
            else:
                rows.write(t"INSERT INTO visit VALUES ({record.data.customer}, {record.data.address})")

        @projection.on_forgotten
        def forgotten(customer, rows):
            if not self.can_forget:
                raise ValueError("a bad handler")
            self.calls.append(customer)
            if isinstance(rows, list):
                rows[:] = [each for each in rows if each[0] != customer]
            else:
                rows.write(t"DELETE FROM visit WHERE customer = {customer}")

        return projection

    async def park(self):
        with pytest.raises(ProjectionParkedError):
            await self.projection().catch_up()

    async def rows(self):
        return self.view.view if isinstance(self.view, InMemory) else await self.view.fetch("SELECT * FROM visit")

    async def customers(self):
        return sorted(row[0] for row in await self.rows())

    async def lose_streams_and_park(self):
        await self.call("ada", "bob", "eve")
        await self.projection().catch_up()
        assert (await Retention(self.journal, DELETE).apply()).streams == 3
        await self.call("joe", is_bad=True)


@asynccontextmanager
async def opened_shop(url, folder, event_loop):
    """SQL views need asyncio."""
    table = "CREATE TABLE IF NOT EXISTS visit (customer TEXT, address TEXT)"
    async with (
        Journal.open(url, keys=folder / "keys.db", archive=folder / "archive.db") as journal,
        nullcontext(InMemory(list)) if event_loop == "trio" else SqlView(folder / "view.db", table) as view,
    ):
        yield Shop(journal, view)


@pytest.fixture
async def shop(url, tmp_path, anyio_backend):
    async with opened_shop(url, tmp_path, anyio_backend) as opened:
        yield opened


@pytest.fixture
async def local_shop(tmp_path, anyio_backend):
    async with opened_shop(tmp_path / "journal.db", tmp_path, anyio_backend) as opened:
        yield opened


async def test_a_corrected_evolve_replays_snapshots_with_and_without_a_label(url):
    async with Journal.open(url) as journal:
        await book(journal, FAULTY, 6)
        await journal.event_stream("b", Booked).persist([Booked()] * 6)
        await journal.snapshots.save_snapshot("b", Balance(600), sequence_number=6)
        assert [await loaded(journal, FAULTY, stream_id=each) for each in "ab"] == [(600, 0)] * 2
    for options, applied_count in [({"read_only": True}, 6), ({}, 6), ({"read_only": True}, 0)]:
        async with Journal.open(url, **options) as journal:
            assert [await loaded(journal, CORRECTED, stream_id=each) for each in "ba"] == [(420, applied_count)] * 2


async def test_a_parked_view_loses_no_row_to_retention_or_to_an_erasure(shop):
    await shop.lose_streams_and_park()
    await shop.call("ada", "sue")
    await shop.journal.forget("ada")
    await shop.park()
    assert await shop.customers() == ["bob", "eve"]
    assert not await remains_of(shop.journal, "ada")
    assert (await Retention(shop.journal, DELETE).apply()).streams == 0
    await shop.call("ada")  # she has returned
    await shop.projection(is_repaired=True).catch_up()
    assert (await shop.customers(), shop.calls) == (["ada", "bob", "eve", "joe", "sue"], ["ada", "ada"])


async def test_a_running_projection_erases_several_people_while_it_is_parked(local_shop):
    async def is_erased():
        return await local_shop.customers() == ["eve"]

    await local_shop.lose_streams_and_park()
    async with local_shop.projection().running():
        for name in ("ada", "bob"):
            await local_shop.journal.forget(name)
        await until(is_erased)
    await local_shop.projection(is_repaired=True).catch_up()
    assert await local_shop.customers() == ["eve", "joe"]


async def test_a_failing_handler_leaves_the_view_as_it_is_and_the_erasure_open(local_shop):
    await local_shop.lose_streams_and_park()
    await local_shop.journal.forget("ada")
    local_shop.can_forget = False
    await local_shop.park()
    assert await local_shop.customers() == ["ada", "bob", "eve"]
    assert await remains_of(local_shop.journal, "ada")
    local_shop.can_forget = True
    await local_shop.park()
    assert await local_shop.customers() == ["bob", "eve"]


@pytest.mark.parametrize(("removal", "call_count"), [("none", 1), ("archive", 1), ("archive whole", 2), ("delete", 2)])
async def test_the_handler_comes_early_only_if_a_rebuild_may_miss_events(local_shop, removal, call_count):
    journal = local_shop.journal
    for each in (Called("bob", "here"), Called("ada", "there")):
        await journal.event_stream("visit-old", Called).persist(each)
    await local_shop.projection().catch_up()
    if removal != "none":
        remove = journal.delete_events if removal == "delete" else journal.archive
        assert (await remove(prefix="visit-", whole_streams=removal == "archive whole")).events
    await local_shop.call("joe", is_bad=True)
    await journal.forget("ada")
    await local_shop.park()
    assert "there" not in repr(await local_shop.rows())
    await local_shop.projection(is_repaired=True).catch_up()
    assert (await local_shop.customers(), len(local_shop.calls)) == (["bob", "joe"], call_count)
