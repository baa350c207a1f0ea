"""Indexes of records and snapshots of earlier releases are still used. In 0.8.0, CRDTs had other modules."""

import os
import subprocess
import sys

import pytest

from tests.integration.releases.driver import LAST_RELEASE, PATIENCE_SECONDS

pytestmark = [pytest.mark.slow, pytest.mark.releases("0.8.0", LAST_RELEASE)]

PROGRAM = """
import asyncio
from dataclasses import dataclass, field
from typing import Annotated
from crdts import Json, Text
from replication import Node
from replication.records import Records

made = []

@dataclass
class Thing:
    notes: Annotated[str, Text]
    steps: Annotated[list[dict[str, int]], Json]
    sizes: dict[str, int] = field(default_factory=dict)

    def __post_init__(self):
        made.append(self.notes)

async def main():
    async with Node.open("node.db", replica_id="van", mark_file="mark") as node, Records.open(node, "index") as records:
        things = await records.collection("things", Thing, search=["notes"])
        await things.search("nothing")  # it waits for the index, and makes no object
        indexed = "stored" in made
        count = len(await things.search("stored"))
        snapshot = await node.journal.snapshots.load_snapshot("thing-1", Thing)
        print(count, "found, rebuilt:", indexed, "snapshot:", snapshot and snapshot.state.notes)
        if not count:
            thing = Thing("stored", [{"size": 1}])
            await things.insert(thing)
            await things.find()
            await node.journal.event_stream("thing-1", Thing).persist(thing)
            await node.journal.snapshots.save_snapshot("thing-1", thing, sequence_number=1)

asyncio.run(main())
"""


def test_an_index_of_records_and_a_snapshot_open_without_a_rebuild(old, new, tmp_path):
    def run(release):
        command, environment = [sys.executable, "-P", "-c", PROGRAM], os.environ | {"PYTHONPATH": str(release)}
        return subprocess.check_output(command, cwd=tmp_path, env=environment, timeout=PATIENCE_SECONDS, text=True)

    assert run(old) == "0 found, rebuilt: False snapshot: None\n"
    assert run(new) == "1 found, rebuilt: False snapshot: stored\n"
    (tmp_path / "index").unlink()  # the program does notice a rebuild
    assert run(new) == "1 found, rebuilt: True snapshot: stored\n"
