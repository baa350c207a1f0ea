"""Keys that expire: deleted in time by the replica that said so, or by another one if it is away."""

from datetime import timedelta

import anyio
import pytest

from crdts import GCounter, ORSet
from replication.keys.expiring import GRACE_SECONDS
from tests.unit.replication.keys.replicators import exchange, names, running, two_replicas

pytestmark = pytest.mark.anyio

START = 1_800_000_000


class Wall:
    """The time of a replica, which moves with the test."""

    def __init__(self, replica, start=START):
        self.now, self._clock = start, replica.clock
        time = replica.replicator._time
        time._wall_clock = replica.replicator._committing._clock = lambda: int(self.now * 1_000_000)

    async def advance(self, seconds):
        self.now += seconds
        await self._clock.advance(seconds)
        await anyio.wait_all_tasks_blocked()


async def add(replica, key):
    await replica.replicator.update(key, ORSet, lambda cart: cart.add("milk"))
    await anyio.wait_all_tasks_blocked()


async def test_a_key_is_deleted_when_its_time_has_passed():
    async with running() as a:
        wall = Wall(a)
        for key in ("cart", "other"):
            await add(a, key)
        await a.replicator.expire("cart", timedelta(minutes=1))
        await wall.advance(59)
        assert await names(a) == ["cart", "other"], "what says when keys expire is not listed"
        await wall.advance(2)
        assert await names(a) == ["other"]
        await add(a, "cart")
        await wall.advance(3600)
        assert await names(a) == ["cart", "other"], "the time was for the former value"


async def test_the_time_can_be_changed_or_taken_back():
    async with running() as a:
        wall = Wall(a)
        for key in ("later", "never", "deleted"):
            await add(a, key)
            await a.replicator.expire(key, 10)
        await a.replicator.expire("later", 100)
        await a.replicator.expire("never", None)
        await anyio.wait_all_tasks_blocked()
        await a.replicator.delete("deleted")
        await add(a, "deleted")
        await wall.advance(50)
        assert await names(a) == ["deleted", "later", "never"]
        await wall.advance(60)
        assert await names(a) == ["deleted", "never"]


async def test_another_replica_deletes_the_key_if_the_first_is_away():
    async with two_replicas() as (a, b):
        Wall(a)
        wall, far_ahead = Wall(b), 1800
        await add(a, "cart")
        await a.replicator.expire("cart", far_ahead)
        await exchange(a, b)
        await anyio.wait_all_tasks_blocked()
        await wall.advance(far_ahead + 2 * GRACE_SECONDS)
        assert await names(b) == ["cart"], "its own clock alone may be wrong"
        a.replicator._committing._clock = lambda: (START + far_ahead + 1) * 1_000_000
        await a.replicator.update("visits", GCounter, GCounter.increment)
        await exchange(a, b)
        await anyio.wait_all_tasks_blocked()
        await wall.advance(2 * GRACE_SECONDS)
        assert await names(b) == ["visits"]


async def test_wrong_times_are_refused():
    async with running() as a:
        for wrong, error in ((-1, ValueError), (float("nan"), ValueError), ("1", TypeError), (True, TypeError)):
            with pytest.raises(error, match="after must be"):
                await a.replicator.expire("k", wrong)
