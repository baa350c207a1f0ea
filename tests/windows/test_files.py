from dataclasses import dataclass
from random import Random

import pytest

from replication import Node
from replication.records import File, Records
from replication.spaces import Hub

pytestmark = pytest.mark.anyio

CONTENT = b"\r\n\n\x1a" + Random(1).randbytes(600_000)
"""A file in text mode would change the first bytes."""


@dataclass
class Job:
    photo: File


async def test_a_file_is_sent_evicted_and_fetched(tmp_path, without_warnings):
    (source := tmp_path / "Łódź.jpg").write_bytes(CONTENT)
    async with Hub.open(tmp_path / "hub", listen="127.0.0.1:0") as hub:
        await hub.registry.add_space("acme")
        secret = await hub.registry.add_device("acme", "anna")
        node = Node.open(tmp_path / "anna.db", cluster="acme", replica_id="anna", secret=secret, peers=[hub.address])
        async with node, Records.open(node, tmp_path / "anna.index") as records:
            jobs = await records.collection("jobs", Job)
            await jobs.insert(Job(photo := await node.files.add(source)))
            assert photo.name == "Łódź.jpg"
            path = await node.files.fetch(photo)
            with path.open("rb"):  # Windows cannot replace a file that a viewer has open
                assert await node.files.add(source) == photo

            await records.sync(timeout=120)
            await node.files.evict([photo])
            assert not node.files.has(photo)
            assert not path.exists()
            assert (await node.files.fetch(photo, timeout=120)).read_bytes() == CONTENT
