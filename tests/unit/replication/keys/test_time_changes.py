"""The readers of expiry times look only at the times that have changed, and still know all of them."""

from random import Random

import anyio
import pytest

from crdts import GCounter, LWWMap
from replication.keys import expiry_times
from replication.keys.expiry_times import register_of, times_in
from replication.keys.following import expired_keys
from tests.unit.replication.keys.copies import Copy
from tests.unit.replication.keys.expiring import START, Wall, add
from tests.unit.replication.keys.replicators import exchange, names, running, two_replicas, written

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def _one_register(monkeypatch):
    monkeypatch.setattr(expiry_times, "REGISTERS_MAX", 1)
    monkeypatch.setattr(expired_keys, "REPLACED_MIN", 2)
    monkeypatch.setattr(expired_keys, "KEYS_IN_A_TURN", 2)


async def known_times(replica):
    """Return the times by which a replica plans its deletions, after checking that its register has the same ones."""
    await anyio.wait_all_tasks_blocked()
    known = replica.replicator._machinery._expiring._registers.get(register_of(""), {})
    typed = (await replica.replicator._keys.look(register_of(""))).current
    assert known == ({} if typed is None else times_in(typed.shown))
    return known


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_a_mirror_and_the_planned_deletions_agree_with_the_register(seed):
    random, copy = Random(seed), Copy()
    keys = [f"{prefix}/{name}" for prefix in "rs" for name in "abcé"]
    async with two_replicas() as (a, b):
        wall = Wall(a)
        Wall(b)
        for key in keys:
            await add(b, key)
        mirror = a.replicator.mirror("r/", copy)
        for _ in range(80):
            choice = random.random()
            if choice < 0.5:  # `a` does not delete keys whose time `b` has set, so they can return
                await b.replicator.expire(random.choice(keys), random.choice([None, 10, 20, 30]))
            elif choice < 0.55:
                await b.replicator.update(register_of(""), LWWMap, LWWMap.clear)
            elif choice < 0.75:
                wall.now = START + random.choice([0, 15, 25, 35])
            else:
                await exchange(a, b)
                await known_times(a)
                await mirror.catch_up()
                assert sorted(copy.values) == await names(a, "r/")


@pytest.mark.slow
async def test_a_time_that_was_set_aside_counts_once_the_operation_before_it_arrives():
    first, second = LWWMap("b~01"), LWWMap("c~01")
    second.apply(cause := first.assign("s/other", [START + 500.0, "b"]))
    early = second.assign("r/1", [START + 10.0, "c"])
    async with running() as a:
        wall, copy = Wall(a), Copy()
        await add(a, "r/1")
        await a.replicator.expire("s/own", 500)
        mirror = a.replicator.mirror("r/", copy)
        await mirror.catch_up()
        for operation in (early, cause):
            # Only an earlier release, whose entries are not chained, can have logged them in this order.
            await a.store.receive([written(register_of(""), operation)])
            await anyio.wait_all_tasks_blocked()
            await mirror.catch_up()
        assert sorted(await known_times(a)) == ["r/1", "s/other", "s/own"]
        wall.now += 20
        await mirror.catch_up()
        assert copy.values == {}


@pytest.mark.slow
async def test_another_type_in_the_place_of_a_register_takes_its_times_from_a_mirror():
    async with two_replicas() as (a, b):
        wall, copy = Wall(a), Copy()
        await add(a, "r/1")
        await a.replicator.expire("r/1", 10)
        mirror = a.replicator.mirror("r/", copy)
        await mirror.catch_up()
        await b.replicator.update(register_of(""), GCounter, GCounter.increment)
        await exchange(a, b)
        wall.now += 20
        await mirror.catch_up()
        assert list(copy.values) == await names(a) == ["r/1"]
