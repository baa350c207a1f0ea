"""A device of 0.6.0 takes the removed key of a dict for a reference. It still syncs with a new hub."""

import os
import subprocess
import sys

import pytest

from replication.keys.names import FILES_FREED
from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS

pytestmark = [pytest.mark.soak, pytest.mark.releases("0.6.0")]

OLD_DEVICE = """
import asyncio, dataclasses, sys
from replication import Node
from replication.keys import names
from replication.records import File, Records

Job = dataclasses.make_dataclass("Job", [("photos", dict[str, File])])

async def main(cluster, secret, address, freed_key):
    assert not hasattr(names, "FILES_FREED")
    assert names.is_hidden(freed_key, "")
    options = {"cluster": cluster, "replica_id": "old", "secret": secret}
    async with Node.open("old", peers=[address], **options) as node:
        await node.sync(60)
    async with Node.open("old", offline=True, **options) as node, Records.open(node, "old.index") as records:
        jobs, blurred = await records.collection("jobs", Job), await node.files.add(b"blurred")
        await jobs.insert(Job({blurred.id: blurred}), id="pump")
        async with jobs.edit("pump") as job:
            job.photos.clear()
    async with Node.open("old", peers=[address], **options) as node:
        await node.sync(60)
        assert not (await node.sync_status()).files_to_send

asyncio.run(main(*sys.argv[1:]))
"""


def test_an_old_device_syncs_a_photo_that_it_removed_from_a_dict_while_offline(old, new, site, tmp_path):
    hub = site.hub()
    hub.start(new).do("add_space")
    arguments = [CLUSTER, hub.do("add_device", "old"), hub.address, FILES_FREED]
    ended = subprocess.run(
        [sys.executable, "-P", "-c", OLD_DEVICE, *arguments],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(old)},
        capture_output=True,
        timeout=2 * PATIENCE_SECONDS,
    )
    assert (ended.returncode, ended.stderr) == (0, b"")
