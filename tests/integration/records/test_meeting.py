"""Records merge between nodes on different stores, and over sockets."""

from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from replication import Node
from replication.records import RecordNotFoundError, Records
from replication.transports.memory import MemoryNetwork
from tests.helpers import nats, postgres
from tests.integration.records.workers import nats_url  # noqa: F401 - a fixture
from tests.unit.replication.records.devices import QUICK, Device, Inspection

pytestmark = [pytest.mark.slow, pytest.mark.anyio]


async def opened(stack: AsyncExitStack, folder, url: str, name: str, **options) -> Device:
    node = await stack.enter_async_context(Node.open(url, replica_id=name, settings=QUICK, **options))
    records = await stack.enter_async_context(Records.open(node, folder / f"{name}.index"))
    return Device(node, records, await records.collection("things", Inspection))


async def meet(devices: list[Device]) -> None:
    for device in devices:
        await device.node.wait_until_held(len(devices), timeout=60)


async def test_offline_edits_merge_between_sqlite_postgresql_and_nats(postgres_url, nats_url, tmp_path):  # noqa: F811
    urls = {
        "anna": str(tmp_path / "journal.db"),
        "ben": postgres.url_of_schema(postgres_url, postgres.new_schema()),
        "carla": nats.url_of_journal(nats_url, nats.new_journal()),
    }
    async with MemoryNetwork() as network, AsyncExitStack() as stack:
        devices = [
            await opened(stack, tmp_path, url, name, transport=network.transport(name, address=name), peers=[*urls][:n])
            for n, (name, url) in enumerate(urls.items())
        ]
        kept, deleted = await devices[0].things.insert([Inspection("Mill"), Inspection("Dam")])
        await meet(devices)

        for one, other in (("anna", "ben"), ("anna", "carla"), ("ben", "carla")):
            network.cut(one, other)
        for name, device in zip(urls, devices, strict=True):
            for record_id in (kept, deleted):
                async with device.things.edit(record_id) as record:
                    record.checklist[name], record.visits = True, 1
            await device.node.replicator.checkpoint()
            assert await device.things.unsynced() == {kept, deleted}
        await devices[1].things.delete(deleted)
        network.heal()
        await meet(devices)

        merged = Inspection("Mill", checklist=dict.fromkeys(urls, True), visits=3)
        for device in devices:
            await device.records.sync()
            assert await device.things.find() == {kept: merged}
            assert await device.things.unsynced() == set()


@pytest.mark.event_loops("asyncio")
async def test_a_deleted_record_does_not_return_in_part(tmp_path):
    tablet_url, shown = str(tmp_path / "tablet.db"), Inspection("Mill")
    async with AsyncExitStack() as day:
        office = await opened(day, tmp_path, "memory://", "office", listen="127.0.0.1:0")
        mill = await office.things.insert(shown)
        async with AsyncExitStack() as morning:
            await (await opened(morning, tmp_path, tablet_url, "tablet", peers=[office.node.address])).records.sync()

        await office.things.delete(mill)
        async with AsyncExitStack() as away:
            tablet = await opened(away, tmp_path, tablet_url, "tablet", offline=True)
            async with tablet.things.edit(mill) as record:
                record.status = "passed"

        tablet = await opened(day, tmp_path, tablet_url, "tablet", peers=[office.node.address])
        await tablet.records.sync()
        for things in (office.things, tablet.things):
            assert (await things.get(mill), await things.find(), await things.unreadable()) == (None, {}, {})
            with pytest.raises(RecordNotFoundError):
                await things.replace(mill, replace(shown, status="failed"), was=shown)
