"""A clock that is set while two nodes are connected is reported on both, and ends no key of the other node."""

import pytest

from calliope.runtime.instants import system_clock
from replication.commands.status import _member_cells
from tests.unit.replication.http_api.http_nodes import two_apis
from tests.unit.replication.http_api.responses import samples

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

DAY = 86_400


@pytest.mark.slow
async def test_a_clock_that_jumps_is_reported_and_misleads_only_its_own_node(caplog):
    async with two_apis() as (berlin, lisbon):
        await berlin.do("visits", "GCounter", "increment", replicas="all", expires_after=3600)
        assert not (await berlin.get("/members"))["members"][1]["clock_differs"]
        lisbon.node.replicator._machinery.clocks._wall_clock = lambda: system_clock() + DAY * 10**6
        await lisbon.do("steps", "GCounter", "increment", replicas="all")
        for api, other, ahead, word in ((berlin, "lisbon", DAY, "ahead"), (lisbon, "berlin", -DAY, "behind")):
            [_, member] = (await api.get("/members"))["members"]
            metric = (await samples(api))[f'calliope_member_clock_ahead_seconds{{replica_id="{other}"}}']
            assert [member["clock_ahead_seconds"], metric] == pytest.approx([ahead, ahead], abs=60)
            assert _member_cells(member)[1].endswith(f" s {word}")
            assert sum(message.startswith(f"the clock of {other} is 86,") for message in caplog.messages) == 1
        change = {"type": "GCounter", "method": "increment"}
        async with lisbon.client.get("/keys/visits") as read, lisbon.client.post("/keys/visits", json=change) as write:
            assert (read.status, write.status) == (404, 409)
        assert (await berlin.get("/keys/visits", replicas="all"))["value"] == 1
