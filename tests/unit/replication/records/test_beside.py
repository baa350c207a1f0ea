"""Several nodes in one index."""

from contextlib import aclosing

import anyio
import pytest

from calliope import JournalClosedError
from replication import Node
from replication.keys.following import mirror
from replication.records import Records
from tests.unit.replication.records.devices import Inspection, Part

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


async def test_a_watch_joins_two_nodes_and_follows_the_confirmations_of_each(device, both):
    other = device.records.beside(both.anna.node)
    parts = await other.collection("parts", Part)
    both.cut()
    await device.things.insert(Inspection("mill"))
    query = "SELECT name, unsynced('things', t.id), unsynced('parts', p.id) FROM things t JOIN parts p ON p.id = site"
    with anyio.fail_after(60):
        async with aclosing(aiter(device.records.watch(query))) as results:
            assert await anext(results) == []
            await parts.insert(Part("valve"), id="mill")
            assert await anext(results) == [("valve", 1, 1)]
            await both.meet()
            assert await anext(results) == [("valve", 1, 0)]
        await other.sync()  # the first node has no peer
    assert await other.sql(query) == [("valve", 1, 0)]
    assert other.columns(query)[0] == "name"
    assert await both.ben.things.find() == {}


async def test_names_are_shared_but_transactions_and_lifetimes_are_not(device):
    records = device.records
    async with Node.open("memory://", replica_id="anna") as node:
        parts = await records.beside(node).collection("parts", Part)
        with pytest.raises(ValueError, match="give each its own index"):
            await records.beside(node).collection("Things", Part)
        with pytest.raises(TypeError, match=r"not 'prices\.db'"):
            records.beside("prices.db")
        async with records.beside(node).transaction() as change:
            await change.insert(parts, Part("valve"))
            with pytest.raises(ValueError, match="other Records"):
                await change.insert(device.things, Inspection("Mill"))
        await parts.insert([Part("pump")] * 129)  # so that the index ends with a checkpoint
        assert len(await parts.find()) == 130
    assert await device.things.find() == {}
    with pytest.raises(JournalClosedError):
        await parts.find()


async def test_a_table_follows_its_collection_to_another_node(device, tmp_path):
    for name in ("valve", "screw", "valve"):
        async with (
            Node.open(tmp_path / name, replica_id="anna") as node,
            Records.open(device.node, tmp_path / "joint") as records,
        ):
            parts = await records.beside(node).collection("parts", Part)
            await parts.insert_many(expected := dict.fromkeys(["same", name], Part(name)), skip_existing=True)
            assert await parts.find() == expected


async def test_the_last_attempt_to_catch_up_pauses_every_node(device, monkeypatch):
    write, paused = mirror.Mirror._write_waiting, set()

    async def noting(self, waiting):
        if self._keys._pauses:
            paused.add(self._prefix)
        await write(self, waiting)

    monkeypatch.setattr(mirror, "ROUNDS_MAX", 1)
    monkeypatch.setattr(mirror.Mirror, "_write_waiting", noting)
    async with Node.open("memory://", replica_id="anna") as node:
        await device.records.beside(node).collection("parts", Part)
        await device.records.sql("SELECT 1 FROM things, parts")
    assert len(paused) == 2
