"""A caller that waits for a version wakes when its own entry has arrived."""

import anyio
import pytest

from crdts import VersionVector
from replication import VersionToken
from replication.keys.following.version_waits import VersionWaits

pytestmark = pytest.mark.anyio


async def test_only_the_callers_whose_entries_have_arrived_wake_and_none_leaves_anything_behind():
    waits, woken = VersionWaits(), []

    async def wait(text):
        await waits.wait(VersionToken.parse(text))
        woken.append(text)

    async with anyio.create_task_group() as tasks:
        for text in ["3@a", "1@a", "2@a", "2@a", "1@b"]:
            tasks.start_soon(wait, text)
        await anyio.wait_all_tasks_blocked()
        waits.announce(VersionVector({"a": 2, "c": 9}))
        await anyio.wait_all_tasks_blocked()
        assert sorted(woken) == ["1@a", "2@a", "2@a"]
        tasks.cancel_scope.cancel()
    assert waits._waits == {}
