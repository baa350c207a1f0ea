"""Devices visit a server briefly and never together. Beyond the limits of what it stores and tells, cleanup goes on."""

from random import Random

import anyio
import pytest

from replication import Settings
from replication.core.members import recalled
from replication.core.stability import HELD
from tests.unit.replication.nodes.operation.clusters import add, in_virtual_time

DEVICES = [f"device-{number}" for number in range(6)]


async def visit(cluster, name, *, restarts):
    """Return the stable version of a device at the end of its visit, and the server's some time later."""
    device = await cluster.start(name, "server", listens=False)
    await add(device, name)
    await device.sync(60)
    await cluster.stop(name)
    await anyio.sleep(15)
    stable = cluster.nodes["server"].replicator.stable()
    if restarts:
        await cluster.stop("server")
        await cluster.start("server")
        await anyio.sleep(1)
    return device._core.stable, stable


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
@in_virtual_time
async def test_the_stable_version_waits_for_an_absent_device_and_then_reaches_all(cluster, restarts, monkeypatch):
    monkeypatch.setattr(recalled, "NUMBERS_MAX", 1)
    cluster.settings, random = Settings(claims_max=1), Random(1)

    async def day(names):
        visits = [await visit(cluster, name, restarts=restarts) for name in random.sample(names, len(names))]
        return [stable[log_id] >= number for both in visits for stable in both]

    await cluster.start("server")
    for name in DEVICES:
        await visit(cluster, name, restarts=restarts)
    await add(cluster.nodes["server"], "news")
    store = cluster.stores["server"]
    log_id, number = store.log_id, store.vector[store.log_id]

    for _ in range(3):
        assert not any(await day(DEVICES[1:]))
    for _ in range(2):
        await day(DEVICES)
    assert all(await day(DEVICES))
    stored = recalled.decode_held((await cluster.stores["server"].remembered())[HELD])
    assert (sorted(stored), len({held.vector for held in stored.values()})) == (DEVICES, 2)
