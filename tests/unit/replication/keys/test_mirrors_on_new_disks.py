"""A mirror deletes no row only because its new or restored journal has not caught up."""

import shutil
from contextlib import asynccontextmanager

import pytest

from crdts import GCounter
from replication import Node, Settings
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


class Rows(dict):
    def __init__(self):
        self.deleted = []

    async def stamps(self, after, through):
        return {key: stamp for key, stamp in self.items() if after < key <= (through or key)}

    async def write(self, changes):
        for change in changes:
            self[change.key] = change.stamp
            if change.is_gone:
                del self[change.key]
                self.deleted.append(change.key)


@pytest.mark.parametrize(("disk", "dials"), [("new", True), ("new", False), ("backup", True), ("backup", False)])
async def test_only_deleted_keys_and_strays_lose_their_rows(tmp_path, disk, dials):
    @asynccontextmanager
    async def opened(name, folder):
        (tmp_path / folder).mkdir(exist_ok=True)
        peers = {("office", True): ["shop"], ("shop", False): ["office"]}.get((name, dials), [])
        options = {"transport": network.transport(name, address=name), "settings": quick}
        async with Node.open(tmp_path / folder / "journal.db", replica_id=name, peers=peers, **options) as node:
            yield node

    rows, quick = Rows(), Settings(gossip_interval_seconds=0.02)
    async with MemoryNetwork() as network, opened("shop", "shop") as shop:
        for key in ("k/early", "k/late"):
            async with opened("office", "old") as office, office.replicator.mirror("k/", rows) as mirror:
                await shop.replicator.update(key, GCounter, GCounter.increment)
                await until(lambda key=key: key in rows)
            if key == "k/early":
                shutil.copytree(tmp_path / "old", tmp_path / "backup")
        rows["k/stray"] = b"a stamp"
        network.cut("office", "shop")
        async with opened("office", disk) as office:
            await office.replicator.update("k/own", GCounter, GCounter.increment)
            await office.replicator.delete("k/own")
            rows["k/own"] = b"a stamp"
            async with office.replicator.mirror("k/", rows) as mirror:
                await mirror.catch_up()
                assert rows.deleted == ["k/own"]
                network.heal()
                await until(lambda: "k/stray" not in rows)
    assert (sorted(rows), set(rows.deleted)) == (["k/early", "k/late"], {"k/own", "k/stray"})
