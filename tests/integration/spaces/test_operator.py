"""New secrets and tokens, limits of single spaces, and the list of devices."""

from contextlib import suppress
from datetime import UTC, datetime

import aiohttp
import anyio
import pytest

from replication.spaces import Reader, Registry, SpaceError
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in, items_at, told

pytestmark = pytest.mark.anyio


async def listed(registry: Registry, **expected: tuple[bool, bool | None]) -> None:
    """Wait until the devices are connected and behind as expected."""
    with anyio.move_on_after(PATIENCE):
        while (found := {d.name: (d.is_connected, d.is_behind) for d in await registry.devices("acme")}) != expected:  # noqa: ASYNC110 - no event
            await anyio.sleep(0.02)
    assert found == expected


async def test_a_new_secret_ends_the_connection_and_the_device_keeps_its_journal(tmp_path, caplog):
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret, tmp_path / "ana.db") as node:
            await add(node, "before", 2)
            secret = await hub.registry.new_secret("acme", "ana")
            await add(node, "meanwhile")
            await told(caplog, "the secrets differ")
        assert await items_at(hub, "acme") == {"before"}
        async with device(hub, "acme", "ana", secret, tmp_path / "ana.db") as node:
            await add(node, "after", 2)
        assert await items_at(hub, "acme") == {"before", "meanwhile", "after"}
        await hub.registry.revoke("acme", "ana")
        with pytest.raises(SpaceError, match="no admitted device"):
            await hub.registry.new_secret("acme", "ana")


async def test_an_earlier_token_and_its_feeds_work_until_it_is_ended(tmp_path):
    def get(token: str, path: str = "keys"):
        return client.get(f"http://{hub.address}/spaces/acme/{path}", headers={"Authorization": f"Bearer {token}"})

    async def status(token: str) -> int:
        async with get(token) as response:
            return response.status

    async def arrives(item: str, feed) -> bool:
        async with hub.space("acme") as acme:
            await add(acme.node, item)
        with suppress(aiohttp.ClientPayloadError):
            return (await feed.content.readuntil(item.encode())).endswith(item.encode())
        return False

    async with hub_in(tmp_path) as hub, aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(PATIENCE)) as client:
        await admitted(hub, "acme")
        async with hub.space("acme") as acme:
            await add(acme.node, "first")
        old = await hub.registry.new_token("acme")
        async with get(old, "keys/items/feed") as old_feed:
            new = await hub.registry.new_token("acme", keep_earlier=True)
            assert (await status(old), await status(new)) == (200, 200)
            async with get(new, "keys/items/feed") as new_feed:
                assert await arrives("milk", old_feed)
                await hub.registry.end_earlier_tokens("acme")
                assert (await status(old), await status(new)) == (401, 200)
                assert await arrives("bread", new_feed)
                assert not await arrives("salt", old_feed)
        await hub.registry.new_token("acme", keep_earlier=True)
        await hub.registry.new_token("acme")
        assert await status(new) == 401


async def test_the_limit_of_a_space_replaces_that_of_the_hub_at_once(tmp_path, caplog):
    async with hub_in(tmp_path, space_bytes_max=1) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        await hub.registry.set_limit("acme", 10**8)
        async with device(hub, "acme", "ana", secret) as node:
            await add(node, "milk", 2)
            await hub.registry.set_limit("acme", None)
            await add(node, "bread")
            await told(caplog, "is full")


async def test_the_list_shows_when_a_device_was_seen_and_whether_it_is_behind(tmp_path):
    async with hub_in(tmp_path) as hub, Registry.open(tmp_path / "hub") as elsewhere:
        secret, _ = await admitted(hub, "acme", "ana", "new")
        reading = await hub.registry.add_device("acme", "till", reader=True)
        async with device(hub, "acme", "ana", secret) as ana:
            async with device(hub, "acme", "till", reading, kind=Reader):
                await add(ana, "milk", 2)
                await listed(elsewhere, ana=(True, False), new=(False, None), till=(True, False))
                before = datetime.now(UTC)
            await listed(hub.registry, ana=(True, False), new=(False, None), till=(False, False))
            await add(ana, "bread", 2)
    async with Registry.open(tmp_path / "hub") as registry:
        await listed(registry, ana=(False, False), new=(False, None), till=(False, True))
        _, new, till = await registry.devices("acme")
        assert new.last_seen is None
        assert till.last_seen >= before
