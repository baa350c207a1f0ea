"""Files pass between devices of two releases, through a hub of either one."""

import os
import subprocess
import sys

import pytest

from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS

pytestmark = pytest.mark.soak


DEVICE = """
import asyncio, dataclasses, sys
from replication import Node
from replication.records import File, Records

Job = dataclasses.make_dataclass("Job", [("photos", dict[str, File])])

async def main(name, cluster, secret, address):
    node = Node.open(name, cluster=cluster, replica_id=name, secret=secret, peers=[address])
    async with node, Records.open(node, f"{name}.index") as records:
        jobs = await records.collection("jobs", Job)
        await node.sync(100)
        if job := await jobs.get("pump"):
            print(*[(await node.files.fetch(each, 100)).read_text() for each in job.photos.values()])
        else:
            await jobs.insert(Job({}), id="pump")
        photo = await node.files.add(f"photo of {name}".encode())
        async with jobs.edit("pump") as job:
            job.photos = {photo.id: photo}  # the id of the last photo stays in a removed key
        await node.sync(100)
        assert not (await node.sync_status()).files_to_send

asyncio.run(main(*sys.argv[1:]))
"""


def test_each_device_fetches_the_photo_of_the_last_one_and_replaces_it(releases, site, tmp_path):
    def visit(name, release):
        command = [sys.executable, "-P", "-c", DEVICE, name, CLUSTER, hub.do("add_device", name), hub.address]
        environment = os.environ | {"PYTHONPATH": str(release)}
        ended = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, timeout=PATIENCE_SECONDS)
        assert (ended.returncode, ended.stderr) == (0, b"")
        return ended.stdout.decode().strip()

    one, other = releases
    hub = site.hub().start(one)
    hub.do("add_space")
    assert visit("van", other) == ""
    assert visit("till", one) == "photo of van"
    assert visit("office", other) == "photo of till"
