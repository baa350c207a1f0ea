"""A restored hub may have lost the renewal of a key. It confirms no expiry until it has caught up with its devices."""

import sqlite3
from contextlib import closing
from pathlib import Path

import anyio
import pytest

from crdts import GCounter
from replication import UnconfirmedExpiryError
from replication.spaces import Registry
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import PATIENCE
from tests.integration.spaces.sites import Site

pytestmark = pytest.mark.anyio

SAMPLE = (Path(__file__).parents[3] / "data" / "stored" / "hub-recoveries-1.sql").read_text()


async def count(node, key, timeout=PATIENCE):
    await node.replicator.update(key, GCounter, GCounter.increment, timeout=timeout)


async def expired(node, key):
    await count(node, key)
    await node.replicator.expire(key, 0.01)
    await anyio.sleep(0.02)
    return key


async def check_refusal(node, key):
    await expired(node, key)
    with pytest.raises(UnconfirmedExpiryError):
        await count(node, key, timeout=0.2)


@pytest.fixture
async def site(tmp_path):
    site = Site(tmp_path)
    async with site.hub() as hub:
        await site.admit(hub, "till", "van")
        for name in ("van", "till"):
            await site.visit(hub, name, "monday")
    return site


@pytest.mark.parametrize("sign", ["command", "command while open", "copied folder"])
async def test_a_restored_space_refuses_until_its_devices_are_back(site, sign):
    async def command():
        async with Registry.open(site.folder / "hub") as registry:
            await registry.note_restore()

    if sign == "copied folder":
        site.back_up()
        site.restore()
    elif sign == "command":
        await command()
    async with site.hub() as hub, hub.space("acme") as acme, site.device(hub, "till") as till:
        await till.sync(PATIENCE)
        if sign == "command while open":
            await command()
        await check_refusal(acme.node, "of the hub")
        await check_refusal(till, "of the till")
    async with site.hub() as hub, hub.space("acme") as acme:
        await check_refusal(acme.node, "after a restart")
        async with site.device(hub, "till"), site.device(hub, "van"):
            await until(lambda: not acme.node._core.is_recovering)
    async with site.hub() as hub, hub.space("acme") as acme:
        await count(acme.node, await expired(acme.node, "later"))


async def test_the_stored_sample_of_a_noted_restore_is_read(site):
    with closing(sqlite3.connect(Registry.open(site.folder / "hub").folder.registry)) as registry:
        registry.executescript(f"DROP TABLE recoveries;\n{SAMPLE}")
    async with site.hub() as hub, hub.space("acme") as acme:
        await check_refusal(acme.node, "cart")


@pytest.mark.parametrize("part", ["", "spaces"])
async def test_chmod_causes_no_refusal(site, part):
    for path in (site.folder / "hub" / part).rglob("*"):
        path.chmod(0o750)
    async with site.hub() as hub, hub.space("acme") as acme:
        await count(acme.node, await expired(acme.node, "cart"))
