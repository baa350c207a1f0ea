"""Workers that execute commands on the same aggregates send few writes that are refused."""

import asyncio
import random
import time
from dataclasses import dataclass

import pytest

from calliope import Query, event
from calliope.domain import Decider, Decisions, Repository
from calliope.domain.aggregates.contention import WARY_COMMANDS
from tests.unit.domain.fleet import COMMIT_SECONDS, with_fleet


@event("contention.sold", tags="seats:{seats}")
@dataclass
class Sold:
    seats: int


SELLING = Decider(0, lambda seats, _: Sold(seats), lambda sold, event: sold + event.seats)


@pytest.mark.slow
@pytest.mark.parametrize("together", [1, 5])
@with_fleet
async def test_commands_that_reach_the_workers_in_turn_are_refused_only_at_first(fleet, together):
    async with fleet.journal() as journal:
        workers = [Repository(journal, SELLING, Sold) for _ in range(4)]
        for number in range(200):
            await asyncio.gather(*[workers[number % 4].execute("concert", 1) for _ in range(together)])

        assert (await workers[0].load("concert")).state == 200 * together
    assert 0 < fleet.refused <= 2 * len(workers)


@with_fleet
async def test_a_worker_that_keeps_its_aggregate_soon_stops_reading_first(fleet):
    async with fleet.journal() as journal:
        worker = Repository(journal, SELLING, Sold)
        await worker.execute("concert", 1)
        await Repository(journal, SELLING, Sold).execute("concert", -1)
        for _ in range(1 + WARY_COMMANDS):
            await worker.execute("concert", 1)
        reads = fleet.reads
        await worker.execute("concert", 1)

    assert fleet.reads == reads


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Repository, Decisions])
@with_fleet
async def test_a_hot_aggregate_takes_most_of_what_one_worker_could(fleet, kind):
    workers, each, chance, untouched = 16, 25, random.Random(1), random.getstate()

    async def sell(journal):
        concerts, at = Repository(journal, SELLING, Sold), time.time()
        decisions = Decisions(journal, SELLING, Sold, reads=lambda _: Query(tags=["seats:1"]), stream=lambda _: "sales")
        for _ in range(each):
            at += chance.expovariate(0.6 / COMMIT_SECONDS / workers)
            await asyncio.sleep(at - time.time())
            await (concerts.execute("concert", 1) if kind is Repository else decisions.execute(1))

    fleet.start(sell, *range(workers))
    await asyncio.gather(*fleet.workers.values())

    assert fleet.appends < 4 * workers * each
    assert random.getstate() == untouched


@pytest.mark.slow
@with_fleet
async def test_workers_that_never_rest_store_more_commands_than_they_have_refused(fleet):
    end = time.time() + 3

    async def sell(journal):
        concerts = Repository(journal, SELLING, Sold, conflict_retries=1_000)
        while time.time() < end:
            await concerts.execute("concert", 1)

    fleet.start(sell, *range(16))
    await asyncio.gather(*fleet.workers.values())

    assert 0 < fleet.refused < fleet.appends - fleet.refused
