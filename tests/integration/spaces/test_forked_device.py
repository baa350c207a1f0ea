"""A device goes back to a disk image with its mark file. Its space reports the fork until the device is removed."""

import shutil

import pytest

from replication import WriteRefusedError
from tests.helpers.ended_logs import at_any_age as at_any_age
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import add, admitted, device, hub_in

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


async def test_a_forked_device_is_reported_and_learns_of_its_removal(tmp_path, caplog):
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "till")

        def till(folder, **options):
            place = tmp_path / folder
            place.mkdir(exist_ok=True)
            return device(hub, "acme", "till", secret, place / "journal.db", mark_file=place / "mark", **options)

        async with till("disk") as node:
            await add(node, "tea", 2)
        shutil.copytree(tmp_path / "disk", tmp_path / "image")
        async with till("disk") as node:
            await add(node, "milk", 2)
        async with till("image", peers=[]) as node:
            await add(node, "bread")
        async with till("image") as node, hub.space("acme") as space:
            await until(lambda: space.node.forks and node.forks)
            assert [await space.node.why_not_ready()] == space.node.forks
        await until(lambda: not hub.registry.sightings._connections)
        assert (await hub.registry.devices("acme"))[0].is_ahead
        async with till("image") as node, hub.space("acme") as space:
            await until(lambda: node.forks)
            await space.node.remove("till")
            await until(lambda: "replica till was removed" in caplog.text)
            assert space.node.forks == node.forks == []
            with pytest.raises(WriteRefusedError):
                await add(node, "lost")
