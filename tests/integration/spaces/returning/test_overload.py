"""A queue of devices ends whenever the hub could carry their load with its spaces open.

Only one space opens at a time here, so each opening finds the queue full and lets the resting spaces close.
"""

from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from replication.spaces import reception
from replication.spaces import space as space_module
from tests.helpers.insides import open_spaces_of
from tests.helpers.waiting import until
from tests.integration.spaces.customers import shows, write
from tests.integration.spaces.hubs import add, admitted, device, hub_in, items

pytestmark = pytest.mark.anyio

SHOPS = ["acme", "mira", "zeta"]


async def device_writes(hub, name, till, item):
    await add(till, item, replicas=2)


async def device_reads(hub, name, till, item):
    await items(till, replicas=2)


async def application_writes(hub, name, till, item):
    await write(hub, name, item)
    await shows(till, item)


@pytest.mark.parametrize(("use", "openings_max"), [(device_writes, 1), (device_reads, 2), (application_writes, 2)])
async def test_spaces_in_steady_use_stop_opening_while_devices_queue(tmp_path, monkeypatch, use, openings_max):
    monkeypatch.setattr(space_module, "CROWDED_SECONDS", 0.05)
    monkeypatch.setattr(reception, "OPENING_MAX", 1)
    openings = Counter()

    @asynccontextmanager
    async def running(space):
        openings[space.name] += 1
        yield

    async def arrive(name):
        await until(lambda: all(each.is_resting() for each in open_spaces_of(hub)))
        [secret] = await admitted(hub, name, "till")
        till = await stack.enter_async_context(device(hub, name, "till", secret))
        await until(lambda: openings[name])
        return till

    async with hub_in(tmp_path, running=running, idle_seconds=3600) as hub, AsyncExitStack() as stack:
        tills = {}
        for turn in range(4):
            for name in SHOPS:
                tills[name] = tills.get(name) or await arrive(name)
                await use(hub, name, tills[name], f"sale {turn}")
            await arrive(f"idle-{turn}")
        assert max(openings[name] for name in SHOPS) <= openings_max
        await until(lambda: "idle-0" not in hub.open_spaces)  # the queue does close spaces
