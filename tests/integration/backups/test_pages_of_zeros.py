"""A long value that ends in zeros can fill a page with them. In a copy, that page must not look like a lost one."""

import pytest

from calliope.copying import back_up, restore
from crdts import LWWRegister
from replication import Node

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


async def test_a_value_that_ends_in_zeros_is_restored(tmp_path):
    value = b"an image" + bytes(20_000)
    async with Node.open(tmp_path / "j.db", replica_id="anna") as node:
        await node.replicator.update("plan", LWWRegister, lambda plan: plan.assign(value))
        await back_up(tmp_path / "j.db", tmp_path / "backup")  # the copy of a closed journal would keep its checksums
    await restore(tmp_path / "backup", tmp_path / "restored.db")
    async with Node.open(tmp_path / "restored.db", replica_id="anna") as node:
        assert (await node.replicator.get("plan", LWWRegister)).value == value
