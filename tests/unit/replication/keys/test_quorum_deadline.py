"""All waits of one update share its timeout."""

import pytest

from calliope.flow.clock import ManualClock
from replication.keys.version_token import VersionToken
from replication.keys.writes.updating import Submitted
from replication.keys.writes.write import Write
from tests.unit.replication.keys.replicators import running


class SlowPeers:
    """An agreement whose acknowledgements take two seconds each, after a change of the members."""

    is_roll_call_open = True

    def __init__(self) -> None:
        self.clock, self.timeouts = ManualClock(), []

    async def acknowledged(self, log_id, number, replicas, timeout):
        self.timeouts.append(timeout)
        await self.clock.advance(2)

    async def call_roll(self, timeout, *, is_read):
        self.timeouts.append(timeout)


@pytest.mark.anyio
@pytest.mark.parametrize(("held", "timeouts"), [({"a~1": 1}, [5, 3]), ({"a~1": 1, "b~1": 1}, [5, 3, 1])])
async def test_further_logs_and_the_roll_call_get_the_time_that_is_left(held, timeouts, monkeypatch):
    peers = SlowPeers()
    async with running() as a:
        with monkeypatch.context() as patch:
            path = a.replicator._write_path
            patch.setattr(path, "_agreement", peers)
            patch.setattr(path, "_clock", peers.clock)
            write = Write("k", "GCounter", replicas="majority", timeout=5)
            await path.confirm(write, Submitted(VersionToken("a~1", 1), held), peers.clock.now())
    assert peers.timeouts == timeouts
