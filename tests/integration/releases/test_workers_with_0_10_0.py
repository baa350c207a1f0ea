"""A worker of this release uses keys while a worker of 0.10.0, which lacks `expires_after`, runs the node."""

import asyncio
import os
import sys
from subprocess import PIPE, Popen

import pytest

from crdts import GCounter
from replication.asgi import SharedNode
from tests.integration.releases.driver import PATIENCE_SECONDS

pytestmark = pytest.mark.soak

WORKER = """
import asyncio, sys
from replication.asgi import SharedNode

async def main():
    shared = SharedNode("shop.db", replica_id="web")
    async with shared.running():
        assert not hasattr(shared.replicator, "expiry")
        await shared.replicator.find("visits")
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main())
"""


@pytest.mark.releases("0.10.0")
def test_the_old_worker_refuses_an_update_with_a_time_and_accepts_one_without(old, tmp_path):
    async def new_worker():
        shared = SharedNode(tmp_path / "shop.db", replica_id="web")
        async with asyncio.timeout(PATIENCE_SECONDS), shared.running():
            keys = shared.replicator
            await keys.update("visits", GCounter, GCounter.increment)
            with pytest.raises(ValueError, match="nothing was written; restart all workers"):
                await keys.update("visits", GCounter, GCounter.increment, expires_after=60)
            with pytest.raises(ValueError, match="does not know the call 'expiry'"):
                await keys.expiry("visits")
            assert (await keys.get("visits", GCounter)).value == 1

    environment = os.environ | {"PYTHONPATH": str(old)}
    with Popen([sys.executable, "-P", "-c", WORKER], cwd=tmp_path, env=environment, stdin=PIPE, stdout=PIPE) as worker:
        assert worker.stdout.readline()
        asyncio.run(new_worker())
