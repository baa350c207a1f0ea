"""A hub reports the files that it refuses, and the devices that have the only copy of one."""

import shutil

import aiohttp
import anyio
import pytest

from calliope.domain.reacting.outages import is_outage
from replication import FileUnavailableError, QuorumTimeoutError
from replication.engine.files.folder import FileFolder
from tests.helpers.samples import for_each_sample
from tests.integration.files.vans import attached, command, content, van
from tests.integration.spaces.hubs import PATIENCE, admitted, hub_in

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

LIMIT = 1_000_000


@pytest.fixture(autouse=True)
def _in_its_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


async def until_reported(hub, *, refuses: bool, has_unsent: bool) -> None:
    with anyio.fail_after(PATIENCE):
        while True:
            [space], [device] = await hub.registry.spaces(), await hub.registry.devices("acme")
            if (bool(space.file_refusal), device.is_ahead) == (refuses, has_unsent):
                return
            await anyio.sleep(0.05)


async def offer_too_much(folder, hub) -> str:
    """Let a device offer a photo in vain, and switch it off. Return its secret."""
    [secret] = await admitted(hub, "acme", "van")
    async with van(folder, "van", hub, secret=secret) as (node, jobs):
        await attached(node, jobs, "pump", content(1, LIMIT + 1))
        with pytest.raises(QuorumTimeoutError, match="is full"):
            await node.sync()
    await until_reported(hub, refuses=True, has_unsent=True)
    return secret


@pytest.mark.parametrize("full", ["space", "disk"])
async def test_a_refusal_is_in_the_log_the_metrics_and_the_list(tmp_path, monkeypatch, caplog, full):
    if full == "disk":
        monkeypatch.setattr(FileFolder, "has_room", lambda folder, _: folder.path.name.startswith("van"))
    async with hub_in(tmp_path, **{"space_bytes_max": LIMIT} if full == "space" else {}) as hub:
        await offer_too_much(tmp_path, hub)
        async with aiohttp.ClientSession() as client, client.get(f"http://{hub.address}/metrics") as answer:
            metrics = await answer.text()
    for name in ("full_spaces", "spaces_refusing_files", "devices_with_unsent_files"):
        assert f"calliope_hub_{name} 1\n" in metrics
    assert caplog.text.count(f"the space acme refuses files, so they stay on their devices: the {full}") == 1
    assert f"refuses files: the {full}" in await command("hub list --data hub")
    assert "has unsent writes" in await command("hub list acme --data hub")


@pytest.mark.parametrize("ending", ["sent", "removed", "lost"])
async def test_a_device_counts_until_the_hub_has_no_use_for_its_copy(tmp_path, ending):
    async with hub_in(tmp_path, space_bytes_max=LIMIT) as hub:
        secret = await offer_too_much(tmp_path, hub)
    async with hub_in(tmp_path, space_bytes_max=LIMIT) as hub:
        if ending == "sent":
            await hub.registry.set_limit("acme", 2 * LIMIT)
            await until_reported(hub, refuses=False, has_unsent=True)
        elif ending == "lost":
            shutil.rmtree("van.db-files")
        async with van(tmp_path, "van", hub, secret=secret) as (_, jobs):
            if ending == "removed":
                await jobs.delete("pump")
            await until_reported(hub, refuses=False, has_unsent=False)


@for_each_sample("backlog-1.json")
async def test_a_stored_backlog_is_listed(tmp_path, sample):
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme", "van")
        [space] = await hub.registry.spaces()
        (folder := space.journal.with_name("journal.db-files")).mkdir(parents=True)
        shutil.copyfile(sample, folder / "backlog.json")
        await until_reported(hub, refuses=True, has_unsent=True)


async def test_a_projection_takes_a_late_file_for_an_outage(tmp_path):
    async with van(tmp_path, "van") as (node, _), van(tmp_path, "office") as (office, _):
        with pytest.raises(FileUnavailableError) as raised:
            await office.files.fetch(await node.files.add(b"a signature"), timeout=0.01)
    assert is_outage(raised.value)
