"""Each worker of a `SharedNode` can tell which replicas are online."""

import pytest

from replication import Node
from replication.asgi import SharedNode
from tests.helpers.waiting import until
from tests.integration.web.shared_workers import folder as folder

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def test_a_worker_without_the_node_gets_the_members_as_a_node_reports_them(folder):
    async with Node.open(folder / "gateway.db", replica_id="gateway", listen="127.0.0.1:0") as gateway:
        first, second = (SharedNode(folder / "web.db", replica_id="web", peers=[gateway.address]) for _ in "12")
        async with first.running(), second.running():

            async def is_online():
                found = [(each.replica_id, each.state) for each in await second.members()]
                return found == [("web", "alive"), ("gateway", "alive")]

            await until(is_online)
            (own, *_), (_, other) = await gateway.members(), await second.members()
            assert (type(other), type(other.vector)) == (type(own), type(own.vector))
