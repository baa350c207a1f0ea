"""A node of 0.7.0 passes a `Json` on, and reads and edits the other fields of a record with a `Json` field."""

import asyncio
import os
import subprocess
import sys
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Annotated, Any

import pytest

from crdts import Json
from replication import Node
from replication.records import Records
from tests.helpers.waiting import eventually
from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS

pytestmark = [pytest.mark.soak, pytest.mark.releases("0.7.0")]

VAN = """
import asyncio, dataclasses, sys
import crdts
from replication import Node
from replication.records import Records

async def main(cluster, secret, address):
    assert not hasattr(crdts, "Json")
    node = Node.open("van", cluster=cluster, replica_id="van", secret=secret, peers=[address])
    async with node, Records.open(node, "van.index") as records:
        things = await records.collection("things", dataclasses.make_dataclass("Thing", [("score", int)]))
        await records.sync()
        assert [each.score for each in (await things.find()).values()] == [1]
        async with things.edit("a") as record:
            record.score += 1
        await records.sync()

asyncio.run(main(*sys.argv[1:]))
"""


@dataclass
class Thing:
    score: int
    steps: Annotated[list[dict[str, Any]], Json]


@pytest.mark.release_check
def test_an_old_node_keeps_a_document_and_passes_it_on_also_in_a_snapshot(site, ledger, old, new):
    wanted = {"editor": {"size": 14}, "plugins": ["git", "maps"]}

    def check(node):
        assert node.do("get", "settings", "Json") == wanted

    site.expected_warnings.append(r"crdts\.Json")  # the old node says that it cannot read it
    relay = site.node("relay").start(old)
    berlin = site.node("berlin", peers=[relay]).start(new)
    berlin.do("update", "settings", "Json", "set", {"editor": {"size": 12, "wrap": True}, "plugins": ["git"]})
    berlin.do("update", "settings", "Json", "set", wanted, replicas=2)
    ledger.fill_log(relay)
    relay.compact()
    berlin.stop()
    relay.restart(old)

    lisbon = site.node("lisbon", peers=[relay]).start(new)
    eventually(lambda: check(lisbon))
    lisbon.stop()
    relay.restart(new)
    check(relay)


def test_an_old_hub_passes_documents_on_and_an_old_device_edits_the_other_fields_of_a_record(site, old, tmp_path):
    site.expected_warnings.append(r"crdts\.Json")
    hub = site.hub().start(old)
    hub.do("add_space")
    secrets = {name: hub.do("add_device", name) for name in ("till", "van", "office")}

    @asynccontextmanager
    async def visit(name):
        options = {"cluster": CLUSTER, "replica_id": name, "secret": secrets[name], "peers": [hub.address]}
        async with (
            Node.open(tmp_path / name, **options) as node,
            Records.open(node, tmp_path / f"{name}.index") as records,
        ):
            things = await records.collection("things", Thing)
            await records.sync()
            yield node.replicator, things
            await records.sync()

    async def begin():
        async with visit("till") as (keys, things):
            await keys.update("settings", Json, lambda settings: settings.set({"notes": "Hi"}, text=["notes"]))
            await things.insert(Thing(1, [{"id": 1}, {"id": 2, "done": False}]), id="a")
            async with things.edit("a") as record:
                record.steps = [{"id": 2, "done": True}]

    async def end():
        for name in ("office", "van"):  # a new device, and an upgraded one
            async with visit(name) as (keys, things):
                assert (await keys.get("settings", Json)).value == {"notes": "Hi"}
                assert await things.find() == {"a": Thing(2, [{"id": 2, "done": True}])}

    asyncio.run(begin())
    command = [sys.executable, "-P", "-c", VAN, CLUSTER, secrets["van"], hub.address]
    subprocess.run(
        command, cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(old)}, timeout=PATIENCE_SECONDS, check=True
    )
    asyncio.run(end())
