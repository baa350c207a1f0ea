"""A simulated year of a shop: in the end, every event was handled as documented."""

import gzip
from collections import Counter, defaultdict
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from calliope import Journal
from calliope.copying import copy_journal
from calliope.domain.jobs.events import JobEvent, JobStarted
from tests.helpers.scale import FULL, scaled
from tests.simulation.shop_of_a_year import NIGHTLY, PAYMENT_DAYS, START, Ordered, Remind, Shop, happened
from tests.unit.domain.away import AwayStore, journal_on

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.event_loops("asyncio"),
    pytest.mark.filterwarnings("ignore::calliope.streams.snapshots.UnreadableSnapshotWarning"),  # after the upgrade
]

STORED = Path(__file__).parents[1] / "data" / "stored" / "1e82fc6" / "domain.db.gz"


FORMER_ORDERS = ("1", "2")
"""Orders that were placed before the year began. A reminder of the second one could not be delivered."""


async def opened_shop(tmp_path: Path, seed: int) -> Shop:
    """Return a shop whose journal was stored by a former version."""
    (tmp_path / "stored.db").write_bytes(gzip.decompress(STORED.read_bytes()))
    store = AwayStore()
    async with Journal.open(tmp_path / "stored.db") as stored, journal_on(store, lambda: 0) as journal:
        await copy_journal(stored, journal)
        return Shop(store.copied(), seed)


async def check(shop: Shop) -> None:
    """Compare the outcome of all events with the documentation."""
    ordered: dict[str, datetime] = {}
    paid: dict[str, datetime] = {}
    async for record in happened(shop.journal):
        (ordered if isinstance(record.data, Ordered) else paid)[record.data.order] = record.timestamp
    reminders, invoices = defaultdict(set), defaultdict(set)
    for command, command_id in shop.delivered:
        (reminders if isinstance(command, Remind) else invoices)[command.order].add(command_id)

    assert shop.view.view == Counter({"Ordered": len(ordered), "Paid": len(paid)})
    assert set(shop.thanked) >= set(paid)
    for order in FORMER_ORDERS:
        assert (await shop.manager.status(order)).completed
        del ordered[order]
    for order, time in ordered.items():
        in_time = order in paid and paid[order] < time + timedelta(days=PAYMENT_DAYS)
        status = await shop.manager.status(order)
        assert (order, status.completed, status.deadlines, status.undelivered) == (order, True, {}, 0)
        assert (order, len(reminders[order])) == (order, 1 if in_time else 2)
        assert (order, len(invoices[order])) == (order, 1)
    assert await shop.manager.parked() == {}
    await check_nightly_runs(shop)


async def check_nightly_runs(shop: Shop) -> None:
    """Each night had one run, also the two nights when clocks change."""
    records = shop.journal.records(types=JobStarted, event_type=JobEvent)
    planned = [record.data.planned async for record in records if record.data.job_id == "nightly"]
    expected = []
    following = NIGHTLY.next_after(START)
    while following is not None and following <= shop.now() - timedelta(minutes=1):
        expected.append(following)
        following = NIGHTLY.next_after(following)
    assert planned == expected
    assert {run.planned for run in shop.runs if run.job_id == "nightly"} == set(expected)


async def live(tmp_path: Path, seed: int, days: int) -> Shop:
    """Run a shop, and check it at the end."""
    shop = await opened_shop(tmp_path, seed)
    await shop.start()
    assert await shop.manager.retry("2")
    await shop.pass_time(timedelta(minutes=1))
    shop.back_up()  # a restored journal without the operator's retry would have the command parked again
    await shop.live(days)
    await check(shop)
    await shop.stop()
    return shop


async def test_a_shop_lives_for_some_days(tmp_path: Path) -> None:
    await live(tmp_path, seed=7, days=6)


@pytest.mark.soak(seconds=50 if FULL else 0)
async def test_a_shop_lives_for_up_to_a_year(tmp_path: Path) -> None:
    shop = await live(tmp_path, seed=1 if FULL else 2, days=scaled(365))  # these seeds have every incident
    assert shop.incidents.keys() > {"restart", "kill", "outage", "restore", "upgrade"}
