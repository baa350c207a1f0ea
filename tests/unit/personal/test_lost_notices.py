"""A node warns if its restore has taken back an erasure that no other replica had heard of."""

from shutil import copytree, rmtree

import pytest

from calliope.copying import back_up, restore
from replication.personal import lost_notices
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.unit.personal.people import ADA, Registered
from tests.unit.personal.replicas import PATIENCE, Cluster, emails, people

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


@pytest.mark.parametrize("is_plain_copy", [False, True])
async def test_the_warning_has_a_remedy_that_reaches_the_other_replica(tmp_path, caplog, monkeypatch, is_plain_copy):
    monkeypatch.setattr(lost_notices, "LOOK_SECONDS", 0.01)
    async with MemoryNetwork() as network:
        cluster = Cluster(tmp_path, network)
        async with cluster.node("a") as a, cluster.node("b", "a") as b:
            await people(a).persist(Registered("ada", ADA))
            assert await emails(b, 1) == [ADA]
        await back_up(cluster.file("a", "journal"), tmp_path / "backup")
        folder = cluster.file("a", "journal").parent
        copytree(folder, tmp_path / "copy")
        async with cluster.journal("a") as journal:
            await journal.forget("ada")
        rmtree(folder)
        if is_plain_copy:
            copytree(tmp_path / "copy", folder)
        else:
            await restore(tmp_path / "backup", cluster.file("a", "journal"))
        async with cluster.node("a") as a, cluster.node("b", "a") as b:
            await until(lambda: "other replicas keep (1)" in caplog.text)
            assert await emails(b, 1) == [ADA]
            await a.journal.forget("ada")
            await a.wait_until_forgotten("ada", timeout=PATIENCE)
            assert await emails(b, 1) != [ADA]
