"""Calls wait for a keeper that is about to return, and say why there is none."""

import anyio
import pytest

from replication import FileUnavailableError, Node, QuorumTimeoutError
from tests.integration.files.vans import attached, content, van
from tests.integration.spaces.hubs import admitted, hub_in

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def test_evict_and_fetch_wake_a_sleeping_space(tmp_path):
    async with hub_in(tmp_path, open_max=1, idle_seconds=0.2) as hub:
        (secret,) = await admitted(hub, "acme", "van")
        await admitted(hub, "other")

        async def displace():
            async with hub.space("other"):
                pass

        async with van(tmp_path, "van", hub, secret=secret) as (node, jobs):
            photo = await attached(node, jobs, "job", content(1))
            await node.sync()
            await displace()
            await node.files.evict([photo])
            assert not node.files.has(photo)
            await displace()
            assert (await node.files.fetch(photo)).read_bytes() == content(1)


async def test_a_file_that_wakes_its_space_shows_no_problem(tmp_path):
    async with hub_in(tmp_path, open_max=1, idle_seconds=0.2) as hub:
        (secret,) = await admitted(hub, "acme", "van")
        await admitted(hub, "other")
        async with van(tmp_path, "van", hub, secret=secret) as (node, jobs):
            await node.sync()
            async with hub.space("other"):
                await attached(node, jobs, "job", content(1))
                assert (await node.sync_status()).files_to_send == 1
            while not (status := node._monitor.status()).is_synced:  # in each turn of the event loop
                assert status.problem is None
                await anyio.lowlevel.checkpoint()


async def test_a_device_without_a_connection_says_why(tmp_path):
    async with van(tmp_path, "other") as (node, _):
        photo = await node.files.add(content(1))
        with pytest.raises(QuorumTimeoutError, match="no member is connected: this node has no address"):
            await node.files.evict([photo])
    async with hub_in(tmp_path) as hub:
        _, wrong = await admitted(hub, "acme", "van", "other")
        async with van(tmp_path, "van", hub, secret=wrong) as (node, _):
            with pytest.raises(FileUnavailableError, match=r"no member is connected: .*secrets differ"):
                await node.files.fetch(photo)


async def test_a_device_names_the_remedy_for_a_server_without_a_folder(tmp_path):
    async with (
        Node.open("memory://", replica_id="north", cluster="acme", listen="127.0.0.1:0") as north,
        van(tmp_path, "van", north) as (node, jobs),
    ):
        await attached(node, jobs, "job", content(1))
        with pytest.raises(QuorumTimeoutError, match="needs files=FOLDER"):
            await node.sync()
