"""A hub whose registry is deleted confirms no change of it."""

import os

import aiohttp
import pytest

from calliope import StorageError
from tests.integration.spaces.hubs import admitted, hub_in

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(os.name != "posix", reason="Windows cannot delete a file that SQLite has open"),
]


async def test_a_hub_with_a_deleted_registry_admits_no_device_and_fails_its_probe(tmp_path):
    async with hub_in(tmp_path) as hub, aiohttp.ClientSession() as session:
        await admitted(hub, "acme")
        hub.registry.folder.registry.unlink()
        with pytest.raises(StorageError, match=r"registry\.db was deleted"):
            await hub.registry.add_device("acme", "phone")
        async with session.get(f"http://{hub.address.removeprefix('ws://')}/health") as response:
            assert response.status == 503
    assert not hub.registry.folder.registry.exists()
