"""Keys whose time is set again and again, or that are written anew after they have expired."""

import anyio
import pytest

from crdts import ORSet
from replication.keys import expiring
from tests.unit.replication.keys.replicators import names, running
from tests.unit.replication.keys.test_expiring import START, Wall, add, store_with_an_expiring_cart

pytestmark = pytest.mark.anyio


async def test_times_that_were_replaced_take_no_memory(monkeypatch):
    monkeypatch.setattr(expiring, "REPLACED_MIN", 4)
    async with running() as a:
        wall = Wall(a)
        for key in ("session", "other"):
            await add(a, key)
        await a.replicator.expire("other", 10)
        for seconds in range(100, 140):
            await a.replicator.expire("session", seconds)
        await anyio.wait_all_tasks_blocked()
        assert len(a.replicator._expiring._due) <= 8
        await wall.advance(138)
        assert await names(a) == ["session"]
        await wall.advance(2)
        assert await names(a) == []


@pytest.mark.parametrize("is_renewed", [True, False])
async def test_a_key_that_is_written_right_after_a_start_can_still_get_a_new_time(is_renewed):
    store, listed = await store_with_an_expiring_cart()
    async with running(store) as a:
        wall = Wall(a, START + 60)
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("tea"))
        listed.set()
        await anyio.wait_all_tasks_blocked()
        if is_renewed:
            await a.replicator.expire("cart", 3600)
        await wall.advance(60)
        assert await names(a) == (["cart"] if is_renewed else [])
