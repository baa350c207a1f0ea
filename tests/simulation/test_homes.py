"""A hall with a home sells no confirmed seat twice, through partitions, kills, restores and lost disks."""

from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
from hypothesis import strategies

from calliope.domain import Decider, HomeError, Rejection, Repository, all_stand
from calliope.domain.aggregates.home import AggregateHomes
from replication import QuorumTimeoutError
from replication.testing import check_application

pytestmark = pytest.mark.slow

SITES = ["berlin", "lisbon", "oslo"]


@dataclass(frozen=True)
class Sold:
    seat: int


def decide(command: Sold, taken: frozenset[int]) -> Sold:
    if command.seat in taken:
        raise Rejection("the seat is taken")
    return command


HALL = Decider(frozenset(), decide, lambda taken, event: taken | {event.seat})


@asynccontextmanager
async def box_office(node, _folder):
    yield node, Repository(node.journal, HALL, Sold, home=lambda hall: hall)  # each site has a hall of its name


async def sell(app, seat: int) -> bool:
    """Sell a seat of this site's hall, and return whether a second site has confirmed the sale."""
    node, halls = app
    await halls.execute(node.replica_id, Sold(seat))
    try:
        await node.wait_until_held("majority", timeout=1)
    except QuorumTimeoutError:
        return False
    return True


async def sell_elsewhere(app, seat: int) -> None:
    node, halls = app
    await halls.execute(SITES[SITES.index(node.replica_id) - 1], Sold(seat))


async def confirmed_seats_are_sold_once(app, calls) -> None:
    node, _ = app
    everything = Repository(node.journal, HALL, Sold, home=lambda hall: hall, conflict_policy=all_stand)
    confirmed = set()
    for call in calls:
        if not call.is_interrupted:
            assert call.action == "sell", "a site has decided for another one's hall"
            assert (call.node, call.arguments["seat"]) not in confirmed, "a confirmed seat was sold again"
            confirmed |= {(call.node, call.arguments["seat"])} if call.result else set()
    for hall, seat in confirmed:
        assert seat in (await everything.load(hall)).state, "a confirmed sale is lost"
    sales = Counter([(each.stream_id, each.data.seat) async for each in node.journal.records(event_type=Sold)])
    # A home can lose a sale that no other site has confirmed, and sell the seat again. A backup can bring it back.
    unconfirmed = Counter((call.node, call.arguments["seat"]) for call in calls if not call.result)
    assert not sales - unconfirmed - Counter(confirmed), "a seat is stored more often than it was sold"


def check(**options) -> None:
    seats = {"seat": strategies.integers(1, 12)}
    check_application(
        box_office,
        {sell: seats, sell_elsewhere: seats},
        confirmed_seats_are_sold_once,
        replicas=SITES,
        refusals=(Rejection, HomeError),
        strict=True,
        loses_data=True,
        **options,
    )


def test_no_confirmed_seat_is_lost_or_sold_again():
    check()


@pytest.mark.release_check
def test_an_unconfirmed_sale_may_return_from_a_backup():
    check(seed=677755)


def test_a_home_that_does_not_wait_to_catch_up_is_found(monkeypatch):
    monkeypatch.setattr(AggregateHomes, "may_decide", lambda homes, home: homes.replica_id == home)
    with pytest.raises(AssertionError, match=r"loses its disk|is restored"):
        check(seed=1)
