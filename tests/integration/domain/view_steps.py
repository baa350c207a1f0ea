"""Runs a list of functions as one batch of a view, on each database."""

from dataclasses import dataclass

import pytest

from calliope import Backoff
from calliope.domain import Projection
from tests.integration.domain.clubs import opened_club
from tests.integration.domain.shop_classes import Line, Order
from tests.integration.domain.view_engines import DRIVERS, with_driver

on_sqlite = pytest.mark.parametrize("server", ["sqlite"], indirect=True)
on_postgres = pytest.mark.parametrize("server", DRIVERS, indirect=True)


@dataclass
class Step:
    number: int


@pytest.fixture(params=["sqlite", *DRIVERS])
def server(request):
    return None if request.param == "sqlite" else with_driver(request.getfixturevalue("postgres_url"), request.param)


@pytest.fixture
async def club(tmp_path, server):
    async with opened_club(tmp_path, server) as club:
        yield club


async def stepping(club, view, *steps, **settings):
    """Return a projection that calls one function for each event, all in one batch."""
    projection = Projection("orders", club.journal, view, attempts=1, backoff=Backoff(0, 0), **settings)
    projection.on(Step)(lambda record, rows: steps[record.data.number](rows))
    if await club.journal.head() == 0:
        await club.journal.event_stream("steps", Step).persist([Step(number) for number in range(len(steps))])
    return projection


async def run(club, view, *steps, **settings):
    await (await stepping(club, view, *steps, **settings)).catch_up()


def place(rows):
    rows.add(Order(id="a", lines=[Line(sku="tea")]))


NUMBERS = "CREATE TABLE IF NOT EXISTS number (n INTEGER PRIMARY KEY)"
ADD = "INSERT INTO number VALUES (:n)"


def adding(*numbers):
    def add(rows):
        for n in numbers:
            rows.write(ADD, n=n)

    return add


async def numbers(view):
    return [row.n for row in await view.fetch("SELECT n FROM number ORDER BY n")]
