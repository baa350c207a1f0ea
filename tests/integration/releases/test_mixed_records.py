"""A hub of an earlier release passes records on, and its devices read them."""

import asyncio
import os
import subprocess
import sys
from contextlib import asynccontextmanager

import pytest

from replication import Node
from replication.records import Records
from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS
from tests.unit.replication.records import devices
from tests.unit.replication.records.devices import Inspection, Part

pytestmark = pytest.mark.soak


def test_two_devices_merge_their_records_through_an_old_hub(old, site, tmp_path):
    hub = site.hub().start(old)
    hub.do("add_space")
    secrets = {name: hub.do("add_device", name) for name in ("till", "van")}

    @asynccontextmanager
    async def visit(name, *, fetches=True):
        options = {"cluster": CLUSTER, "replica_id": name, "secret": secrets[name], "peers": [hub.address] * fetches}
        async with (
            Node.open(tmp_path / name, **options) as node,
            Records.open(node, tmp_path / f"{name}.index") as records,
        ):
            things = await records.collection("things", Inspection)
            if fetches:
                await records.sync()
            yield things
            if fetches:
                await records.sync()
                assert await things.unsynced() == set()

    async def story():
        async with visit("till") as things:
            kept, deleted = await things.insert([Inspection("Mill", notes="Leaks."), Inspection("Dam")])
        async with visit("van") as things:
            pass
        async with visit("till") as things:
            await things.delete(deleted)
            async with things.edit(kept) as record:
                record.notes, record.visits, record.tags = "Old. Leaks.", 1, {"urgent"}
        async with visit("van", fetches=False) as things:
            for record_id in (kept, deleted):
                async with things.edit(record_id) as record:
                    record.status, record.visits, record.parts = "done", 1, [Part("valve")]
        merged = Inspection(
            "Mill", status="done", tags={"urgent"}, parts=[Part("valve")], notes="Old. Leaks.", visits=2
        )
        for name in ("van", "till"):
            async with visit(name) as things:
                assert await things.find() == {kept: merged}

    asyncio.run(story())


VAN = """
import asyncio, dataclasses, sys
from replication import Node
from replication.records import Records

Visited = dataclasses.make_dataclass("Visited", [("site", str)])

async def main(cluster, secret, address):
    node = Node.open("van", cluster=cluster, replica_id="van", secret=secret, peers=[address])
    async with node, Records.open(node, "van.index") as records:
        things = await records.collection("things", Visited)
        await records.sync()
        events = await node.journal.replicated_event_stream("visits", Visited, replica_id="van").query().run_collect()
        print(*await things.find(), *(each.site for each in events))

asyncio.run(main(*sys.argv[1:]))
"""


def test_old_members_receive_records_and_events(old, site, tmp_path):
    async def write(secret):
        node = Node.open(tmp_path / "anna", cluster=CLUSTER, replica_id="anna", secret=secret, peers=[hub.address])
        async with node, Records.open(node, tmp_path / "anna.index") as records:
            things = await records.collection("things", Inspection)
            for each in "aab":
                await devices.visit(records, things, devices.visits_in(node.journal), each)
            await records.sync()

    hub = site.hub().start(old)
    hub.do("add_space")
    asyncio.run(write(hub.do("add_device", "anna")))
    command = [sys.executable, "-P", "-c", VAN, CLUSTER, hub.do("add_device", "van"), hub.address]
    environment = os.environ | {"PYTHONPATH": str(old)}
    assert subprocess.check_output(command, cwd=tmp_path, env=environment, timeout=PATIENCE_SECONDS) == b"a b a b\n"
