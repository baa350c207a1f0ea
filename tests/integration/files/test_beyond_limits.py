"""A hub names a device that has the only copy of a file, however many files the device owes."""

import pytest

from replication import QuorumTimeoutError
from replication.engine.files import peer
from replication.engine.files.backlog import backlog_of
from tests.helpers.waiting import until
from tests.integration.files.vans import attached, content, stored, van
from tests.integration.spaces.hubs import admitted, hub_in

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

LIMIT = 1_000_000


async def test_more_owed_files_than_a_connection_remembers_are_reported_and_arrive(tmp_path, monkeypatch):
    monkeypatch.setattr(peer, "_OWED_IDS", 1)
    async with hub_in(tmp_path, space_bytes_max=LIMIT) as hub:
        [secret] = await admitted(hub, "acme", "van")
        [space] = await hub.registry.spaces()
        async with van(tmp_path, "van", secret=secret) as (node, jobs):
            ids = {(await attached(node, jobs, str(n), content(n, LIMIT + 1))).id for n in range(3)}
        async with van(tmp_path, "van", hub, secret=secret) as (node, _):
            with pytest.raises(QuorumTimeoutError, match="is full"):
                await node.sync()
        await until(lambda: backlog_of(space.journal).holders == {"van": ids})

        await hub.registry.set_limit("acme", 10 * LIMIT)
        async with van(tmp_path, "van", hub, secret=secret):
            await until(lambda: stored(tmp_path / "hub") == ids)
