"""The version of a key names one value, also while its writers forget themselves."""

import pytest

from crdts import LWWMap, VersionVector
from tests.unit.replication.keys.forgetting import replica, rest, stored
from tests.unit.replication.keys.replicators import exchange, new_store, written

pytestmark = pytest.mark.anyio


def tidy_last(prices: LWWMap) -> list:
    operations = [prices.assign("tea", 1), prices.assign("milk", 2), prices.remove("tea")]
    return [*operations, prices.tidy(prices.version)]


async def test_a_clear_stays_with_an_ended_log_whose_last_operation_is_a_tidy():
    store, prices = await new_store(), LWWMap("ended~01")
    await store.receive([written("k", *tidy_last(prices))])
    async with replica(store) as a:
        before = await a.replicator.get("k", LWWMap)
        assert (before.value, before.version) == ({"milk": 2}, VersionVector({"ended~01": 4}))
        await a.replicator.delete("k")
        await a.replicator.checkpoint()
    async with replica(store) as a:
        await rest(a)
        assert (await a.replicator.get("k", LWWMap)).version != before.version


async def test_a_clear_waits_for_a_running_log_whose_last_operation_is_a_tidy():
    stores = await new_store("a~01"), await new_store("b~01")
    async with replica(*stores) as a, replica(*reversed(stores)) as b:
        await b.replicator.update("k", LWWMap, tidy_last)
        await exchange(a, b)
        before = await a.replicator.get("k", LWWMap)
        await a.replicator.delete("k")
        await exchange(a, b)
        await rest(a)
        assert (await a.replicator.get("k", LWWMap)).version != before.version
        for each in (b, a, b):
            await rest(each)
            await exchange(a, b)
        assert await stored(a) == await stored(b) == []
