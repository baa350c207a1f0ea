"""A hub wakes every space that is due, also if more are due than it wakes at once, and some of them fail."""

import anyio
import pytest

from replication.spaces import open_spaces
from tests.integration.spaces.hubs import PATIENCE, admitted, hub_in

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


async def test_spaces_that_fail_do_not_keep_other_due_spaces_closed(tmp_path, monkeypatch):
    async with hub_in(tmp_path) as hub:
        for name in "abcd":
            await admitted(hub, name)
            async with hub.space(name):
                pass
        journals = {space.name: space.journal for space in await hub.registry.spaces()}
    for name in "ab":
        journals[name].write_bytes(b"not a journal")
    monkeypatch.setattr(open_spaces, "WAKING_MAX", 0)

    async with hub_in(tmp_path, idle_seconds=0.05) as hub:
        rows = hub.registry.tables.rows
        await rows("UPDATE spaces SET due = unicode(name)")  # long ago, and the damaged ones first
        monkeypatch.setattr(open_spaces, "WAKING_MAX", 1)
        due = "SELECT name FROM spaces WHERE due IS NOT NULL ORDER BY name"
        with anyio.fail_after(PATIENCE):
            while await rows(due) != [("a",), ("b",)]:  # noqa: ASYNC110 - nothing but the hub may open them
                await anyio.sleep(0.05)
