"""Members and hubs of 0.5.0 know nothing of files. They keep replicating, and keep the references."""

import asyncio
import os
import subprocess
import sys
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest

from replication import Node, QuorumTimeoutError
from replication.records import File, Records
from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS

pytestmark = [pytest.mark.soak, pytest.mark.releases("0.5.0")]

PHOTO = bytes(range(256)) * 100

OLD_EDITOR = """
import asyncio, dataclasses, sys
from replication import Node
from replication.records import Records

async def main(cluster, secret, address):
    assert not hasattr(Node, "files")
    node = Node.open("old", cluster=cluster, replica_id="old", secret=secret, peers=[address])
    async with node, Records.open(node, "old.index") as records:
        jobs = await records.collection("jobs", dataclasses.make_dataclass("Job", [("status", str)]))
        await records.sync(100)
        async with jobs.edit("pump") as job:
            job.status = "done"
        await records.sync(100)

asyncio.run(main(*sys.argv[1:]))
"""


@dataclass
class Job:
    status: str
    photos: list[File]


@pytest.fixture
def hub(site):
    return site.hub()


@pytest.fixture
def visit(hub, tmp_path):
    """Opens a device of this release."""
    secrets = {}

    @asynccontextmanager
    async def opened(name):
        secrets[name] = secrets.get(name) or hub.do("add_device", name)
        node = Node.open(tmp_path / name, cluster=CLUSTER, replica_id=name, secret=secrets[name], peers=[hub.address])
        async with node, Records.open(node, tmp_path / f"{name}.index") as records:
            yield node, await records.collection("jobs", Job)

    return opened


def test_the_edit_of_an_old_device_keeps_the_file(old, new, hub, visit, tmp_path):
    async def attach():
        async with visit("van") as (node, jobs):
            await jobs.insert(Job("open", [photo := await node.files.add(PHOTO, name="pump.jpg")]), id="pump")
            await node.sync(PATIENCE_SECONDS)
        return photo

    async def check(photo):
        async with visit("office") as (node, jobs):
            await node.sync(PATIENCE_SECONDS)
            assert await jobs.get("pump") == Job("done", [photo])
            assert (await node.files.fetch(photo, PATIENCE_SECONDS)).read_bytes() == PHOTO

    hub.start(new).do("add_space")
    photo = asyncio.run(attach())
    command = [sys.executable, "-P", "-c", OLD_EDITOR, CLUSTER, hub.do("add_device", "old"), hub.address]
    environment = os.environ | {"PYTHONPATH": str(old)}
    edited = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, timeout=2 * PATIENCE_SECONDS)
    assert (edited.returncode, edited.stderr) == (0, b"")  # it would warn of a message that it does not know
    asyncio.run(check(photo))


def test_files_wait_for_the_upgrade_of_an_old_hub_while_records_pass(old, new, hub, visit):
    async def story():
        async with visit("van") as (van, sent), visit("office") as (office, received):
            await sent.insert(Job("open", [photo := await van.files.add(PHOTO)]), id="pump")
            await van.wait_until_held(2, PATIENCE_SECONDS)
            await office.sync(PATIENCE_SECONDS)
            assert await received.get("pump") == Job("open", [photo])
            with pytest.raises(QuorumTimeoutError, match="no connected member keeps files"):
                await asyncio.wait_for(van.sync(), PATIENCE_SECONDS)
            assert await sent.unsynced() == {"pump"}
            assert (await van.sync_status()).files_to_send == 1

            await asyncio.to_thread(hub.restart, new)
            assert (await office.files.fetch(photo, PATIENCE_SECONDS)).read_bytes() == PHOTO
            await van.sync(PATIENCE_SECONDS)
            assert await sent.unsynced() == set()

    hub.start(old).do("add_space")
    asyncio.run(story())
