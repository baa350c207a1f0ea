"""A value from `get` can be pickled and deep-copied, without its node."""

import pickle
from copy import deepcopy

import anyio
import pytest

from crdts import LWWMap
from replication import Node, StaleValueError
from tests.unit.replication.keys.replicators import running

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.parametrize("copied", [deepcopy, lambda value: pickle.loads(pickle.dumps(value))]),
]


async def test_a_copy_is_independent_and_can_be_submitted(copied):
    async with Node.open("memory://", replica_id="a") as node:
        form = await node.replicator.get("form", LWWMap)
        form["title"] = "Trip"
        await node.replicator.update("form", form)
        copy = copied(form)
        copy["days"] = 3
        await node.replicator.update("form", copy)
        assert form.value == {"title": "Trip"}
        assert (await node.replicator.get("form", LWWMap)).value == {"title": "Trip", "days": 3}


@pytest.mark.slow
async def test_a_copy_from_during_a_commit_cannot_be_submitted(copied):
    async with running() as a:
        form = await a.replicator.get("form", LWWMap)
        form["title"] = "Trip"
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(a.replicator.update, "form", form)
            await anyio.wait_all_tasks_blocked()
            copy = copied(form)
            a.store.gate.set()
        copy["days"] = 3
        with pytest.raises(StaleValueError, match="copied during an update"):
            await a.replicator.update("form", copy)
