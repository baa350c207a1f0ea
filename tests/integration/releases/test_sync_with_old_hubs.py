"""A hub of an earlier release confirms a device's changes, and takes that back after it has lost them."""

import shutil

import anyio
import pytest

from crdts import ORSet
from replication import Node
from tests.integration.releases.driver import CLUSTER

pytestmark = pytest.mark.slow


def test_a_device_syncs_with_an_old_hub_and_refills_it_after_a_restore(old, site, tmp_path):
    site.expected_warnings.append("restore")
    hub = site.hub().start(old)
    hub.do("add_space")
    names = {"replica_id": "van", "cluster": CLUSTER, "secret": hub.do("add_device", "van", reader=False)}
    hub.stop()
    shutil.copytree(tmp_path / "hub", tmp_path / "backup")

    async def visit(key: str) -> None:
        async with Node.open(tmp_path / "van.db", replica_id="van", offline=True) as node:
            await node.replicator.update(key, ORSet, lambda value: value.add(1))
            assert (await node.unsynced()).keys == {key}
        async with Node.open(tmp_path / "van.db", peers=[hub.address], **names) as node:
            await node.sync()
            assert not await node.unsynced()

    hub.start(old)
    anyio.run(visit, "first")
    hub.stop()
    shutil.rmtree(tmp_path / "hub")
    shutil.move(tmp_path / "backup", tmp_path / "hub")
    hub.start(old)
    anyio.run(visit, "second")
    assert hub.do("get", "first", "ORSet") == hub.do("get", "second", "ORSet") == [1]
