"""The offline examples keep their promises under partitions, wrong clocks, crashes and calls that overlap."""

from collections import Counter
from contextlib import asynccontextmanager
from datetime import date
from types import SimpleNamespace

import pytest
from hypothesis import strategies as st

from examples.auction import site
from examples.auction.auction import SITES, Bid, Finish, PlaceBid
from examples.inspections.inspection import Inspection, inspections_in
from examples.inspections.office import REPORT
from examples.inspections.tablet import Tablet
from examples.point_of_sale.books import keep_books
from examples.point_of_sale.shop import CATALOGUE, Shop
from replication.records import Records
from replication.testing import Call, check_application
from tests.helpers.scale import FULL, scaled

STORIES = 4 if FULL else 2


def of(action: str, calls: list[Call]) -> tuple[list[Call], list[Call]]:
    """Return the calls of an action that have certainly happened, and all that may have happened."""
    possible = [call for call in calls if call.action == action]
    return [call for call in possible if not call.is_interrupted], possible


def check_inspections(**options) -> None:
    @asynccontextmanager
    async def open_tablet(node, folder):
        async with Records.open(node, folder / "index.db") as records:
            yield Tablet(node, records, await inspections_in(records))

    async def plan(tablet):
        await tablet.inspections.insert(Inspection("Mill", date(2027, 3, 1)), id="mill")

    async def add(tablet):
        await tablet.inspections.insert(Inspection("Lift", date.today()))

    async def inspect(tablet, item, minutes):
        async with tablet.inspections.edit("mill") as inspection:
            inspection.checklist[item] = True
            inspection.minutes += minutes
            inspection.notes += "."
            inspection.status = item

    async def attach(tablet, photo):
        await tablet.attach("mill", photo)

    async def nothing_is_lost(tablet, calls):
        mill, lines = await tablet.inspections.get("mill"), await tablet.lines()
        certain, possible = of("inspect", calls)
        least, most = (sum(call.arguments["minutes"] for call in each) for each in (certain, possible))
        assert least <= mill.minutes <= most
        assert len(certain) <= len(mill.notes) <= len(possible)
        assert {call.arguments["item"] for call in certain} <= set(mill.checklist)
        photos = Counter([(await tablet.node.files.fetch(file)).read_bytes() for file in mill.photos])
        least, most = (Counter(call.arguments["photo"] for call in each) for each in of("attach", calls))
        assert least <= photos <= most
        certain, possible = of("add", calls)
        assert len(certain) <= len(lines) - 1 <= len(possible)
        assert not await tablet.inspections.unsynced()
        return lines, await tablet.records.sql(REPORT)

    actions = {
        add: {},
        inspect: {"item": st.sampled_from(["valve", "roof"]), "minutes": st.integers(1, 60)},
        attach: {"photo": st.binary(max_size=20)},
    }
    check_application(open_tablet, actions, nothing_is_lost, prepare=plan, **options)


def check_point_of_sale(**options) -> None:
    @asynccontextmanager
    async def open_till(node, folder):
        async with (
            Records.open(node, folder / "index.db") as records,
            keep_books(SimpleNamespace(node=node, folder=folder)) as books,  # here each till keeps the hub's books
        ):
            yield SimpleNamespace(node=node, shop=await Shop.declare(records), books=books)

    async def stock_up(till):
        await till.shop.products.insert(CATALOGUE[:2])

    async def sell(till, product):
        await till.shop.sell(till.node, product)

    async def restock(till, product, delivery):
        # Only the back office restocks. Two replicas that are apart cannot recognise each other's request ids.
        await till.shop.restock(product, f"{till.node.replica_id}-{product}-{delivery}")

    async def stock_and_books_match_the_sales(till, calls):
        sales = await till.shop.sales.find()
        certain, possible = of("sell", calls)
        assert len(certain) <= len(sales) <= len(possible)
        bookings = sorted(map(tuple, await till.books.fetch("SELECT sale, till, cents FROM bookings")))
        assert bookings == sorted((sale_id, sale.till, sale.cents) for sale_id, sale in sales.items())
        left = sum(product.stock for product in (await till.shop.products.find()).values())
        deliveries, rest = divmod(left + len(sales) - 400, 10)
        least, most = ({(call.node, *call.arguments.values()) for call in each} for each in of("restock", calls))
        assert rest == 0
        assert len(least) <= deliveries <= len(most)

    products = st.sampled_from(["101", "102"])
    actions = {sell: {"product": products}, restock: {"product": products, "delivery": st.integers(1, 3)}}
    check_application(open_till, actions, stock_and_books_match_the_sales, prepare=stock_up, **options)


def check_auction(**options) -> None:
    mails: set[tuple[str, str]] = set()  # a mail service drops a repetition of the same key

    async def announce(key, text):
        mails.add((key, text))

    @asynccontextmanager
    async def open_site(node, _folder):
        async with site.running(node, announce) as auctions:
            yield SimpleNamespace(name=node.replica_id, auctions=auctions)

    async def forget_mails(_site):
        mails.clear()

    async def bid(here, lot, cents):
        await here.auctions.execute(lot, PlaceBid(here.name, Bid(cents, f"a bidder in {here.name}")))

    async def finish(here, lot):
        await here.auctions.execute(lot, Finish(here.name))

    async def the_highest_bid_wins_once(here, calls):
        auctions = {lot: (await here.auctions.load(lot)).state for lot in ("clock", "vase")}
        for lot, auction in auctions.items():
            own = [call for call in calls if call.arguments["lot"] == lot]
            least, most = (max((call.arguments["cents"] for call in each), default=0) for each in of("bid", own))
            assert least <= (auction.highest.cents if auction.highest else 0) <= most
            assert auction.finished == (SITES if auction.finished or of("finish", own)[0] else set())
            assert auction.winner == (auction.highest if auction.finished else None)
            assert sum(f"wins the {lot}" in text for _, text in mails) == (auction.winner is not None)
        return auctions

    lots = st.sampled_from(["clock", "vase"])
    actions = {bid: {"lot": lots, "cents": st.integers(1, 500)}, finish: {"lot": lots}}
    check_application(
        open_site,
        actions,
        the_highest_bid_wins_once,
        prepare=forget_mails,
        replicas=sorted(SITES),
        **options,
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(10)))
@pytest.mark.parametrize("check", [check_inspections, check_point_of_sale, check_auction])
def test_an_example_keeps_its_promises(check, seed):
    check(seed=seed, max_examples=STORIES)
