"""A node of 0.8.0 stores and forwards atomic values. It neither reads nor edits them."""

import asyncio
import os
import subprocess
import sys
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Annotated

import pytest

from crdts import Json
from replication import Node
from replication.records import Records
from tests.helpers.waiting import eventually
from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS, CommandError

pytestmark = [pytest.mark.soak, pytest.mark.releases("0.8.0")]

WARNING = "the name of a text"  # the old node says what it has expected

VAN = """
import asyncio, sys
from dataclasses import make_dataclass
from typing import Annotated
from crdts import Json, ORMap
from replication import Node
from replication.records import Records, UnreadableRecordError

WithField = make_dataclass("Thing", [("score", int), ("spans", Annotated[dict, Json])])
WithoutField = make_dataclass("Thing", [("score", int)])

async def check_refused(node, index):
    async with Records.open(node, index) as records:
        things = await records.collection("things", WithField)
        await records.sync()
        assert await things.find() == {} and [*await things.unreadable()] == ["a"]
        form = things.replace("a", WithField(1, {"new": 1}), was=WithField(1, {}))
        for call in (things.get("a"), things.edit("a").__aenter__(), form):
            [result] = await asyncio.gather(call, return_exceptions=True)
            assert isinstance(result, UnreadableRecordError), result

async def main(cluster, secret, address):
    options = {"cluster": cluster, "replica_id": "van", "secret": secret, "peers": [address]}
    async with Node.open("van", **options) as node:
        await check_refused(node, "first.index")
        async with Records.open(node, "van.index") as records:
            things = await records.collection("things", WithoutField)
            async with things.edit("a") as record:
                record.score += 1
            tidied = []
            await node.replicator.update("calliope:record:things/a", ORMap, lambda each: tidied.append(each.tidy()))
            assert all(tidied)
            await records.sync()
        await node.replicator.checkpoint()
    async with Node.open("van", **options) as node:
        await check_refused(node, "second.index")  # it reads the bytes of the checkpoint in another way

asyncio.run(main(*sys.argv[1:]))
"""


@dataclass
class Thing:
    score: int
    spans: Annotated[dict[str, tuple[str, str]], Json]


@pytest.mark.release_check
def test_old_nodes_refuse_a_document_and_pass_it_on_also_in_checkpoints_and_snapshots(site, ledger, old, new):
    def check_refused(node):
        for command in (("get", "settings", "Json"), ("update", "settings", "Json", "set", {"window": [0]})):
            with pytest.raises(CommandError, match=r"^UnreadableKeyError"):
                node.do(*command)

    def check_read(node):
        assert node.do("get", "settings", "Json") == {"size": 14, "window": [3, 4]}

    def newcomer(name, release, peer):
        """Start a node that gets the document in a snapshot, and stop its peer."""
        peer.compact()
        node = site.node(name, peers=[peer]).start(release)
        node.do("wait_until_holding", peer.do("held"))
        peer.stop()
        return node

    site.expected_warnings.append(WARNING)
    relay = site.node("relay").start(old)
    berlin = site.node("berlin", peers=[relay]).start(new)
    berlin.do("update", "settings", "Json", "set", {"size": 12, "window": [1, 2]}, replicas=2)
    berlin.go_offline(new)
    berlin.do("set_document", "settings", {"size": 12, "window": [3, 4]}, atomic=["window"])
    relay.do("update", "settings", "Json", "set", {"size": 14, "window": [1, 2, 9]})
    berlin.restart(new)
    berlin.do("wait_until_held", 2)
    check_refused(relay)
    eventually(lambda: check_read(berlin))

    ledger.fill_log(relay)
    relay.compact()
    berlin.stop()
    relay.restart(old)
    check_refused(relay)
    check_read(lisbon := newcomer("lisbon", new, relay))  # from an operation that was set aside
    check_refused(oslo := newcomer("oslo", old, lisbon))
    check_read(newcomer("rome", new, oslo))  # from a state that could not be decoded
    check_read(relay.start(new))


def test_an_old_device_refuses_a_field_with_tuples_and_keeps_it_through_other_edits_and_tidying(site, old, tmp_path):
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
            yield things
            await records.sync()

    async def begin():
        async with visit("till") as things:
            await things.insert(Thing(1, {"open": ("Mon", "Fri"), "closed": ("Sat", "Sun")}), id="a")
            async with things.edit("a") as record:
                record.spans = {"open": ("Mon", "Sun")}

    async def end():
        for name in ("office", "van"):  # a new device, and an upgraded one
            async with visit(name) as things:
                assert await things.find() == {"a": Thing(2, {"open": ("Mon", "Sun")})}

    asyncio.run(begin())
    command = [sys.executable, "-P", "-c", VAN, CLUSTER, secrets["van"], hub.address]
    environment = os.environ | {"PYTHONPATH": str(old)}
    subprocess.run(command, cwd=tmp_path, env=environment, timeout=PATIENCE_SECONDS, check=True)
    asyncio.run(end())
