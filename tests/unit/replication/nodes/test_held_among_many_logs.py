"""With many logs, what members hold is stored as differences, and a restart still finds the stable version."""

import json

import anyio
import pytest

from crdts import GCounter
from replication import Node
from replication.core.based_facts import BasedFact
from replication.core.members.recalled import decode_held
from replication.core.stability import HELD
from replication.transports.memory import MemoryNetwork
from tests.data.stored.write_many_logs import ENDED, GROWN, MEMBERS
from tests.helpers.ended_logs import age
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LONG = 60.0
"""Seconds that only end what hangs."""


def based_in(facts):
    fact = BasedFact(HELD, facts, GROWN)
    return decode_held(fact.content, fact.base) if fact.base else {}


@for_each_sample("many-logs-1.json")
def test_the_stored_fact_is_read(sample):
    facts = json.loads(sample.read_text())["facts"]
    assert based_in({name: bytes.fromhex(fact) for name, fact in facts.items()}) == MEMBERS


@pytest.mark.slow
async def test_a_node_that_restarts_alone_knows_what_is_stable(tmp_path):
    def opened(name, *peers):
        return Node.open(tmp_path / name, replica_id=name, transport=network.transport(name, address=name), peers=peers)

    await age(ENDED, tmp_path / "a", tmp_path / "b")
    async with MemoryNetwork() as network:
        async with opened("a"), opened("b", "a") as node:
            await node.replicator.update("hits", GCounter, GCounter.increment, replicas=2, timeout=LONG)
            store = node.journal.store
            held = store.vector
            with anyio.fail_after(LONG):
                while [each.vector for each in based_in(await store.remembered()).values()] != [held]:  # noqa: ASYNC110 - no event announces a fact
                    await anyio.sleep(0.05)
        async with opened("b") as node:
            await until(lambda: node._core.stable == held)
