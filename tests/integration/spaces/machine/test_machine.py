"""Hubs lose no write and lock out no good device, whatever their operator goes through.

`CALLIOPE_TEST_HUB_SEEDS=100:200` runs those seeds. A failure prints its steps.
"""

import os

import pytest

from calliope.flow.operators.retrying import Backoff
from replication.connections.links import Links
from tests.helpers.scale import scaled
from tests.integration.spaces.machine.processes import SHORT_LOG_MACHINERY
from tests.integration.spaces.machine.story import Story

pytestmark = [pytest.mark.anyio, pytest.mark.soak]

SEEDS = range(*map(int, os.environ.get("CALLIOPE_TEST_HUB_SEEDS", str(scaled(30))).split(":")))


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.release_check(sample=2)
async def test_good_devices_end_connected_and_equal_with_all_writes(tmp_path, monkeypatch, caplog, seed):
    for pauses in ("dialling", "refused"):
        monkeypatch.setitem(Links.__init__.__kwdefaults__, pauses, Backoff(first_seconds=0.05, longest_seconds=0.3))
    monkeypatch.setattr("replication.node.KeyMachinery", SHORT_LOG_MACHINERY)
    await Story(tmp_path, seed).run()
    accusations = "may only read", "only the hub may do", "has late writes", "has failed"
    assert not [text for text in caplog.messages if any(each in text for each in accusations)]
