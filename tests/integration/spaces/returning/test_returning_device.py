"""A device that has removed a member returns under a new name, with its writes and without its removals."""

import pytest

from tests.integration.spaces.hubs import add, admitted, device, hub_in, items_at

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


async def test_a_device_that_has_removed_a_member_keeps_its_writes_under_a_new_name(tmp_path):
    async with hub_in(tmp_path) as hub:
        ana, ben, spare = await admitted(hub, "acme", "ana", "ben", "spare")
        async with device(hub, "acme", "ana", ana, tmp_path / "ana.db") as node, device(hub, "acme", "ben", ben):
            await add(node, "milk", 3)
        async with device(hub, "acme", "ana", ana, tmp_path / "ana.db", peers=[]) as node:
            await node.remove("ben")
            await add(node, "tea")
        async with device(hub, "acme", "spare", spare, tmp_path / "ana.db") as node:
            await add(node, "bread", 2)
        assert await items_at(hub, "acme") == {"milk", "tea", "bread"}
        async with hub.space("acme") as space:
            assert "removed" not in [member.state for member in await space.node.members()]
