"""The file of a record is synced before `add` returns, and before a keeper confirms it."""

import os
import sys
import time
from pathlib import Path
from unittest.mock import patch

import anyio
import pytest

from replication.records import Records
from tests.integration.crashes.system_calls import has_strace, traced
from tests.integration.crashes.unsynced import CALLS, done, unsynced_after_steps
from tests.integration.files.machine.processes import Job
from tests.integration.spaces.hubs import PATIENCE, admitted, device, hub_in

STEPS = ["the first add", "the first upload", "a later add", "a later upload"]


async def attach(folder: Path) -> None:
    async with hub_in(folder) as hub:
        [secret] = await admitted(hub, "acme", "van")
        async with (
            device(hub, "acme", "van", secret, folder / "van.db") as node,
            Records.open(node, folder / "van.index") as records,
        ):
            jobs = await records.collection("jobs", Job)
            for which, size in (("the first", 10), ("a later", 300_000)):
                photo = await node.files.add(bytes(size))
                done(f"{which} add")
                await jobs.insert(Job([photo]))
                await node.sync(PATIENCE)
                done(f"{which} upload")


def unsynced_files(calls: list[str], folder: Path) -> dict[str, list[str]]:
    """Leave out what is written in the background: a step can end in the middle of such a write.

    These are the journals, the notes of collection, which can begin again, and the backlog, which serves only reports.
    A note begins as a draft. The draft of an added file is still checked, under the name that it gets in the end.
    """
    notes = ("unused.", "backlog.", "adding.")
    return {
        step: [each for each in found if "-files" in each and not Path(each).name.startswith(notes)]
        for step, found in unsynced_after_steps(calls, folder).items()
    }


@pytest.mark.slow
def test_added_and_confirmed_files_are_durable(tmp_path):
    if not has_strace():
        pytest.skip("strace is not installed, or may not trace processes here")
    calls = list(traced(CALLS, tmp_path / "trace", __name__, str(tmp_path)))
    assert unsynced_files(calls, tmp_path) == {step: [] for step in STEPS}

    # Without the syncs, each step would leave a file and its name at risk. That shows that the check can fail.
    at_risk = unsynced_files([call for call in calls if not call.startswith(("fsync", "fdatasync"))], tmp_path)
    for step, found in at_risk.items():
        place = "van.db-files" if step.endswith("add") else "journal.db-files"
        assert {each.split()[0] for each in found if f"{place}/file-sha256-" in each} == {"content", "name"}


def slow_sync(descriptor: int, sync=os.fsync) -> None:
    """Give a confirmation that does not wait for the sync the time to overtake it."""
    time.sleep(0.1)
    sync(descriptor)


if __name__ == "__main__":
    with patch("os.fsync", slow_sync):
        anyio.run(attach, Path(sys.argv[1]))
