"""`/members` and `calliope status` show what is left on a link, and name a slow one."""

import pytest

from crdts import GCounter
from replication import Transfer
from replication.core.exchange.transfers import Transfers
from tests.unit.replication.http_api.http_nodes import two_apis
from tests.unit.replication.nodes.operation.operators import status_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def test_the_status_names_a_slow_link_and_what_is_left(monkeypatch):
    async with two_apis() as (berlin, _):
        await berlin.node.replicator.update("n", GCounter, GCounter.increment, replicas=2, timeout=30)
        ours, theirs = (await berlin.get("/members"))["members"]
        assert "sending" not in ours
        assert theirs["sending"] == {"entries_left": 0, "is_slow": False, "bytes_per_second": None}
        assert "slow link" not in (await status_of(berlin)).stdout
        monkeypatch.setattr(Transfers, "of", lambda *_: (Transfer(1_200, True, 2_400), Transfer(None, is_slow=True)))
        lines = (await status_of(berlin)).stdout.splitlines()
    assert "slow link  to lisbon  1,200 entries left at 2,400 bytes a second" in lines
    assert "slow link  from lisbon  an unknown number of entries left" in lines
