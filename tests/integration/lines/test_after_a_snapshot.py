"""What a link carries after a snapshot."""

import asyncio
from functools import partial

import pytest

from tests.integration.lines import quiet_clusters
from tests.integration.lines.virtual_sockets import in_virtual_time, relay_to
from tests.integration.releases.program import NodeCommands

pytestmark = pytest.mark.slow


@in_virtual_time
async def test_the_events_of_a_snapshot_are_not_sent_again_while_the_peer_applies_it(monkeypatch):
    """The peer acknowledges each part that it applies. After the first, it seems to lack only entries."""
    monkeypatch.setattr(quiet_clusters, "relay_to", partial(relay_to, bytes_a_second=2500, delay_seconds=0.1))
    async with quiet_clusters.cluster() as nodes:
        hub = NodeCommands(await nodes.start("hub", listens=True, quiet=True))
        for size in [300_000] * 16 + [0]:
            await hub.update("large", "LWWRegister", "assign", "a" * size)
        await hub.attach(60, 1000)
        assert await hub.compact()
        till = NodeCommands(await nodes.start("till", "hub"))
        await asyncio.sleep(70)
        await hub.count(1, replicas=2)
        assert await till.attachments() == await hub.attachments()
        assert sum(nodes.relays["till", "hub"].chunks) < 1.25 * 60_000
