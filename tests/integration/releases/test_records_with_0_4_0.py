"""A hub of 0.4.0 passes chosen ids and transactions on, and a device of 0.4.0 edits such records."""

import asyncio
import os
import subprocess
import sys
from contextlib import asynccontextmanager
from uuid import uuid4

import pytest

from replication import Node
from replication.records import Records
from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS
from tests.unit.replication.records.devices import Inspection

pytestmark = pytest.mark.soak

VAN = """
import asyncio, dataclasses, sys
from replication import Node
from replication.records import Records

async def main(cluster, secret, address, *edited):
    assert not hasattr(Records, "transaction")
    node = Node.open("van", cluster=cluster, replica_id="van", secret=secret, peers=[address])
    async with node, Records.open(node, "van.index") as records:
        things = await records.collection("things", dataclasses.make_dataclass("Thing", [("score", int)]))
        await records.sync()
        print(len(await things.find()))
    async with Node.open("van", replica_id="van", offline=True) as node, Records.open(node, "van.index") as records:
        things = await records.collection("things", dataclasses.make_dataclass("Thing", [("score", int)]))
        for each in edited:
            async with things.edit(each) as record:
                record.score += 1

asyncio.run(main(*sys.argv[1:]))
"""


@pytest.mark.releases("0.4.0")
def test_old_members_keep_transactions_and_records_that_are_inserted_again(old, site, tmp_path):
    hub = site.hub().start(old)
    hub.do("add_space")
    secrets = {name: hub.do("add_device", name) for name in ("till", "van", "office")}

    def count_on_old_device(*edited_offline):
        command = [sys.executable, "-P", "-c", VAN, CLUSTER, secrets["van"], hub.address, *edited_offline]
        environment = os.environ | {"PYTHONPATH": str(old)}
        return int(subprocess.check_output(command, cwd=tmp_path, env=environment, timeout=PATIENCE_SECONDS))

    @asynccontextmanager
    async def visit(name):
        options = {"cluster": CLUSTER, "replica_id": name, "secret": secrets[name], "peers": [hub.address]}
        async with (
            Node.open(tmp_path / name, **options) as node,
            Records.open(node, tmp_path / f"{name}.index") as records,
        ):
            things = await records.collection("things", Inspection, search=["site"])
            await records.sync()
            yield records, things
            await records.sync()

    async def story():
        imported, large = str(uuid4()), Inspection("x" * 300_000)
        async with visit("till") as (records, things):
            await things.insert_many(dict.fromkeys(["a/1", imported], Inspection("Mill", notes="old")))
        assert count_on_old_device("a/1", imported) == 2
        async with visit("till") as (records, things), records.transaction(request_id="sale") as change:
            await change.delete(things, "a/1")
            expected = {await change.insert(things, large): large for _ in range(3)}
        assert count_on_old_device() == 4
        async with visit("till") as (records, things):
            await things.insert(Inspection("Dam"), id="a/1")
        assert count_on_old_device() == 5
        expected |= {"a/1": Inspection("Dam"), imported: Inspection("Mill", score=1, notes="old")}
        for name in ("office", "van"):  # a new device, and an upgraded one
            async with visit(name) as (records, things), records.transaction(request_id="sale") as change:
                assert change.is_repeated
                assert await things.find() == expected
                assert [*await things.search("dam")] == ["a/1"]

    asyncio.run(story())
