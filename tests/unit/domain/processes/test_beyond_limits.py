"""Every process goes on, also if more have a deadline or wait for an answer than a manager takes at once."""

import anyio
import pytest

from calliope.domain.processes import deadlines, deliveries
from tests.unit.domain.processes.payments import MINUTE, Cancel, Confirmed, Paid, Ship, World, rest
from tests.unit.domain.processes.payments import world as world

pytestmark = pytest.mark.anyio

ORDERS = [str(number) for number in range(7)]


async def test_more_deadlines_than_are_recorded_together_are_all_reached(world: World, monkeypatch):
    monkeypatch.setattr(deadlines, "REACHED_MAX", 2)
    async with world.manager().running():
        for order_id in ORDERS:
            await world.happens(Confirmed(order_id))
        await world.clock.advance(15 * MINUTE)
        await rest()
        assert sorted(world.desk.commands, key=repr) == [Cancel(order_id) for order_id in ORDERS]


async def test_a_manager_that_waits_for_too_many_answers_reads_on_when_they_come(world: World, monkeypatch):
    async def deliver_later(*arguments, **options):
        begun.append(arguments)
        await is_open.wait()
        await world.desk(*arguments, **options)

    monkeypatch.setattr(deliveries, "DELIVERING_PROCESSES_MAX", 2)
    begun, is_open = [], anyio.Event()
    async with world.manager(deliver=deliver_later).running():
        for order_id in ORDERS:
            await world.happens(Paid(order_id))
        waiting_count = len(begun)
        is_open.set()
        await rest()
        assert waiting_count == 2
        assert sorted(world.desk.commands, key=repr) == [Ship(order_id) for order_id in ORDERS]
