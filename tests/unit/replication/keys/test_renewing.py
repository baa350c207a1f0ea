"""Keys whose time is set again and again, or that are written anew after they have expired."""

import anyio
import pytest

from crdts import ORSet
from replication.keys import expiring
from tests.unit.replication.keys.replicators import names, running, value_of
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
async def test_an_expired_key_that_is_written_right_after_a_start_begins_anew(is_renewed):
    store, listed = await store_with_an_expiring_cart()
    async with running(store) as a:
        wall = Wall(a, START + 60)
        await a.replicator.update("cart", ORSet, lambda cart: cart.add("tea"))
        listed.set()
        await anyio.wait_all_tasks_blocked()
        if is_renewed:
            await a.replicator.expire("cart", 100)
        await wall.advance(60)
        assert await value_of(a, "cart", ORSet) == {"tea"}
        await wall.advance(100)
        assert await names(a) == ([] if is_renewed else ["cart"])
