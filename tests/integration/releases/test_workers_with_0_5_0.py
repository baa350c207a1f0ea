"""A worker of this release queries records while a worker of 0.5.0, with an older class, runs the node."""

import asyncio
import os
import sys
from subprocess import PIPE, Popen

import pytest

from replication.asgi import SharedNode
from tests.integration.records.test_deployments import check_new_worker
from tests.integration.releases.driver import PATIENCE_SECONDS

pytestmark = pytest.mark.soak

WORKER = """
import asyncio, dataclasses, sys, typing
from replication.asgi import SharedNode

Old = dataclasses.make_dataclass("Old", [("city", str), ("kind", typing.Literal["shop", "fax"])])

async def main():
    assert "replication.asgi.own_index" not in sys.modules
    shared = SharedNode("shop.db", replica_id="web", index="index")
    async with shared.running():
        old = await shared.records.collection("customers", Old)
        await old.insert_many({"graz": Old("Graz", "shop"), "lyon": Old("Lyon", "fax")})
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main())
"""


@pytest.mark.releases("0.5.0")
def test_a_new_worker_finds_what_its_own_class_reads(old, tmp_path):
    async def new_worker():
        shared = SharedNode(tmp_path / "shop.db", replica_id="web", index=tmp_path / "index")
        async with asyncio.timeout(PATIENCE_SECONDS), shared.running():
            await check_new_worker(shared.records)

    environment = os.environ | {"PYTHONPATH": str(old)}
    with Popen([sys.executable, "-P", "-c", WORKER], cwd=tmp_path, env=environment, stdin=PIPE, stdout=PIPE) as worker:
        assert worker.stdout.readline()
        asyncio.run(new_worker())
