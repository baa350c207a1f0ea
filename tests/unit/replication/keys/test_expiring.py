"""Keys that expire: how their times are set, changed and taken back."""

from datetime import timedelta

import anyio
import pytest

from crdts import ORSet
from tests.unit.replication.keys.expiring import START, Cluster, Wall, add, store_with_an_expiring_cart, stored
from tests.unit.replication.keys.replicators import exchange, names, new_store, running, two_replicas

pytestmark = pytest.mark.anyio


@pytest.mark.slow
async def test_a_key_is_deleted_when_its_time_has_passed():
    async with running() as a:
        wall = Wall(a)
        for key in ("cart", "other"):
            await add(a, key)
        await a.replicator.expire("cart", timedelta(minutes=1))
        await wall.advance(59)
        assert await names(a) == ["cart", "other"], "what says when keys expire is not listed"
        await wall.advance(2)
        assert await names(a) == await stored(a) == ["other"]
        await add(a, "cart")
        await wall.advance(3600)
        assert await names(a) == ["cart", "other"], "the time was for the former value"


@pytest.mark.slow
async def test_the_time_can_be_changed_or_taken_back():
    async with running() as a:
        wall = Wall(a)
        for key in ("later", "never", "deleted"):
            await add(a, key)
            await a.replicator.expire(key, 10)
        await a.replicator.expire("later", 100)
        await a.replicator.expire("never", None)
        await a.replicator.delete("deleted")
        await add(a, "deleted")
        await wall.advance(50)
        assert await names(a) == ["deleted", "later", "never"]
        await wall.advance(60)
        assert await names(a) == ["deleted", "never"]


async def test_a_time_that_is_set_during_the_deletion_stays():
    async with running() as a:
        wall = Wall(a)
        await add(a, "cart")
        await a.replicator.expire("cart", 10)
        a.store.gate = anyio.Event()
        await wall.advance(11)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(a.replicator.update, "cart", ORSet, lambda cart: cart.add("tea"))
            tasks.start_soon(a.replicator.expire, "cart", 10)
            await anyio.wait_all_tasks_blocked()
            a.store.gate.set()
        await wall.advance(1)
        assert await names(a) == ["cart"]
        await wall.advance(10)
        assert await names(a) == []


async def test_a_key_that_is_renewed_during_a_partition_expires_at_its_new_time():
    async with two_replicas() as (a, b):
        wall_of_a, wall_of_b = Wall(a), Wall(b, START + 5)
        await add(a, "cart")
        await a.replicator.expire("cart", 10)
        await exchange(a, b)
        await add(b, "cart")
        await b.replicator.expire("cart", 100)
        await wall_of_a.advance(11)
        await exchange(a, b)
        await wall_of_b.advance(99)
        assert await names(b) == ["cart"]
        await wall_of_b.advance(2)
        assert await names(b) == []


@pytest.mark.slow
async def test_the_only_member_deletes_the_keys_of_a_removed_one():
    async with running() as a, running(await new_store("b~01"), cluster=Cluster("b")) as b:
        Wall(a)
        wall = Wall(b)
        await add(a, "cart")
        await a.replicator.expire("cart", 10)
        await exchange(a, b)
        await anyio.wait_all_tasks_blocked()
        await wall.advance(10)
        assert await stored(b) == []


@pytest.mark.slow
async def test_a_deletion_right_after_a_start_removes_the_time():
    store, listed = await store_with_an_expiring_cart()
    async with running(store) as a:
        wall = Wall(a)
        await a.replicator.delete("cart")
        await add(a, "cart")
        listed.set()
        await anyio.wait_all_tasks_blocked()
        await wall.advance(11)
        assert await names(a) == ["cart"]


async def test_wrong_times_are_refused():
    async with running() as a:
        for wrong, error in ((-1, ValueError), (float("nan"), ValueError), ("1", TypeError), (True, TypeError)):
            with pytest.raises(error, match="after must be"):
                await a.replicator.expire("k", wrong)
