"""A worker of this release uses a node that a worker of the last release runs, with an older class of records."""

import asyncio
import os
import sys
from operator import methodcaller
from subprocess import PIPE, Popen

import pytest

from calliope import Journal
from crdts import GCounter, ORSet
from replication.asgi import SharedNode
from tests.integration.records.workers import check_new_worker
from tests.integration.releases.driver import PATIENCE_SECONDS
from tests.unit.replication.records.devices import Inspection, visit, visits_in

pytestmark = pytest.mark.soak

WORKER = """
import asyncio, dataclasses, sys, typing
from replication.asgi import SharedNode

Old = dataclasses.make_dataclass("Old", [("city", str), ("kind", typing.Literal["shop", "fax"])])

async def main():
    shared = SharedNode("shop.db", replica_id="web", index="index")
    async with shared.running():
        old = await shared.records.collection("customers", Old)
        await old.insert_many({"graz": Old("Graz", "shop"), "lyon": Old("Lyon", "fax")})
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main())
"""


def test_a_new_worker_uses_keys_records_events_and_files(old, tmp_path):
    async def new_worker():
        shared = SharedNode(tmp_path / "shop.db", replica_id="web", index=tmp_path / "index")
        async with asyncio.timeout(PATIENCE_SECONDS), shared.running():
            await shared.replicator.update("visits", GCounter, GCounter.increment, expires_after=3600)
            assert (await shared.replicator.get("visits", GCounter)).value == 1
            assert await shared.replicator.expiry("visits") is not None
            await shared.replicator.update("names", ORSet, lambda names: names.update(range(5_000)))
            for number in range(3):  # the later calls find a copy of this large value in the worker
                removal = methodcaller("difference_update", [number, "absent"])
                await shared.replicator.update("names", ORSet, removal, replicas="majority", request_id=f"{number}")
            assert len(await shared.replicator.get("names", ORSet)) == 4_997
            await check_new_worker(shared.records)
            assert (await shared.files.fetch(await shared.files.add(b"pump"))).read_bytes() == b"pump"
            things = await shared.records.collection("things", Inspection)
            async with Journal.open(tmp_path / "shop.db") as journal:
                await visit(shared.records, things, visits_in(journal), "mill")
                assert await things.get("mill") is not None
                assert len(await visits_in(journal).query().run_collect()) == 1

    environment = os.environ | {"PYTHONPATH": str(old)}
    with Popen([sys.executable, "-P", "-c", WORKER], cwd=tmp_path, env=environment, stdin=PIPE, stdout=PIPE) as worker:
        assert worker.stdout.readline()
        asyncio.run(new_worker())
