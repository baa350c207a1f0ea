"""A device hears of the other devices' confirmations through its hub, without gossip rounds."""

import logging
from contextlib import AsyncExitStack

import pytest

from replication import Settings
from replication.core.exchange.gossip import Gossip
from replication.spaces import Reader
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in, items

pytestmark = pytest.mark.anyio

PATIENT = Settings(gossip_interval_seconds=0.05, suspect_after_seconds=PATIENCE, dead_after_seconds=2 * PATIENCE)


async def test_writes_and_reads_of_devices_need_no_gossip_round(tmp_path, monkeypatch, caplog):
    names = ["ana", "ben", "cem", "dea"]
    async with hub_in(tmp_path, settings=PATIENT) as hub, AsyncExitStack() as stack:
        secrets = await admitted(hub, "acme", *names)
        secret = await hub.registry.add_device("acme", "screen", reader=True)
        await stack.enter_async_context(device(hub, "acme", "screen", secret, kind=Reader, settings=PATIENT))
        nodes = [
            await stack.enter_async_context(device(hub, "acme", name, secret, settings=PATIENT))
            for name, secret in zip(names, secrets, strict=True)
        ]
        for node in nodes:
            await add(node, "first", 5)
        monkeypatch.setattr(Gossip, "tick", lambda *_: None)
        for writer, reader in zip(nodes, reversed(nodes), strict=True):
            await add(writer, writer.replica_id, "majority")
            assert writer.replica_id in await items(reader, "majority")
            await reader.wait_until_held("all", PATIENCE)
    assert [record.message for record in caplog.records if record.levelno >= logging.WARNING] == []
