"""`updates` says when a key was deleted, and marks the end of the present values if it is asked to."""

from contextlib import aclosing

import pytest

from crdts import ORSet
from replication import EndOfPresent
from tests.unit.replication.keys.replicators import exchange, running, two_replicas

pytestmark = [pytest.mark.anyio, pytest.mark.parametrize("followed", [{"key": "cart"}, {"prefix": ""}])]


async def add(replica, item, key="cart"):
    await replica.replicator.update(key, ORSet, lambda cart: cart.add(item), request_id=item)


async def next_of(updates):
    [update] = await updates.pull(1)
    return update if isinstance(update, EndOfPresent) else (set(update.value.value), update.is_deleted)


async def test_a_deleted_key_differs_from_an_empty_one_and_from_one_that_survives(followed):
    async with two_replicas() as (a, b), aclosing(a.replicator.updates(**followed).open()) as updates:
        await add(a, "tea")
        assert await next_of(updates) == ({"tea"}, False)
        await a.replicator.update("cart", ORSet, lambda cart: cart.remove("tea"))
        assert await next_of(updates) == (set(), False)
        await a.replicator.delete("cart")
        assert await next_of(updates) == (set(), True)
        await add(b, "milk")
        await exchange(a, b)
        assert await next_of(updates) == ({"milk"}, False)
        await b.replicator.delete("cart")
        await exchange(a, b)
        assert await next_of(updates) == (set(), True)


@pytest.mark.parametrize("exists", [False, True])
async def test_the_end_of_the_present_comes_once_and_before_changes(followed, exists):
    async with running() as a, aclosing(a.replicator.updates(**followed, end_of_present=True).open()) as updates:
        if exists:
            await add(a, "tea")
            assert await next_of(updates) == ({"tea"}, False)
        assert await next_of(updates) == EndOfPresent()
        for item in ("milk", "rice"):
            await add(a, item)
            assert item in (await next_of(updates))[0]
        with pytest.raises(TypeError, match="end_of_present"):
            a.replicator.updates(**followed, end_of_present="no")
