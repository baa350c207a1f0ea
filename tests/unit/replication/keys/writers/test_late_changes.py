"""A `tidy` can let a very late change win. Followers of the key must see that."""

from contextlib import aclosing

import anyio
import pytest

from crdts import LWWMap
from tests.unit.replication.keys.forgetting import cluster, settle
from tests.unit.replication.keys.replicators import send

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.mark.parametrize("is_cached", [True, False])
async def test_a_follower_sees_the_assignment_that_a_tidy_uncovers(is_cached):
    async with cluster("ab") as (a, b):
        await a.replicator.update("k", LWWMap, lambda form: form.assign("field", "late", timestamp=1))
        await b.replicator.update("k", LWWMap, lambda form: (form.assign("field", 1), form.remove("field")))
        await send(b.store, a.store)
        async with aclosing(aiter(a.replicator.updates("k"))) as updates:
            assert (await anext(updates)).value.value == {}
            await settle(b)
            if not is_cached:
                a.replicator._keys.cache.clear()
            await send(b.store, a.store)
            assert (await a.replicator.get("k", LWWMap)).value == {"field": "late"}
            with anyio.fail_after(10):
                assert (await anext(updates)).value.value == {"field": "late"}
