"""A worker of this release queries records while a worker of 0.5.0, with an older class, runs the node."""

import asyncio
import dataclasses
import os
import sys
from subprocess import PIPE, Popen

import pytest

from calliope import Journal
from replication.asgi import SharedNode
from tests.integration.records.workers import check_new_worker
from tests.integration.releases.driver import PATIENCE_SECONDS
from tests.unit.replication.records.devices import DictTable, Inspection, visit, visits_in

pytestmark = pytest.mark.soak

WORKER = """
import asyncio, dataclasses, sys, typing
from replication.asgi import SharedNode

Old = dataclasses.make_dataclass("Old", [("city", str), ("kind", typing.Literal["shop", "fax"])])

async def main():
    assert "replication.asgi.own_index" not in sys.modules
    shared = SharedNode("shop.db", replica_id="web", index="index")
    async with shared.running():
        old = await shared.records.collection("customers", Old)
        await old.insert_many({"graz": Old("Graz", "shop"), "lyon": Old("Lyon", "fax")})
        Job = dataclasses.make_dataclass("Job", [("title", str)])
        await shared.records.collection("jobs", Job, search=["title"])
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main())
"""


async def check_that_only_a_search_needs_an_own_index(records):
    job = dataclasses.make_dataclass("Job", [("title", str)])
    jobs = await records.collection("jobs", job, search=["title"])
    await jobs.insert_many(expected := {"leak": job("\u26a0\ufe0fLeak")})
    assert await jobs.find() == expected
    assert records.columns("SELECT title FROM jobs") == ["title"]
    assert records._backend.queries._own is None
    assert await jobs.search("leak") == await jobs.find() == expected
    assert records._backend.queries._own is not None  # it stays for the next search


@pytest.mark.releases("0.5.0")
def test_a_new_worker_finds_what_its_own_class_reads_and_learns_what_the_old_one_lacks(old, tmp_path, caplog):

    async def new_worker():
        shared = SharedNode(tmp_path / "shop.db", replica_id="web", index=tmp_path / "index")
        async with asyncio.timeout(PATIENCE_SECONDS), shared.running():
            await check_that_only_a_search_needs_an_own_index(shared.records)
            await check_new_worker(shared.records)
            assert (await shared.sync_status()).file_bytes_to_send == 0
            for call in (shared.files.missing, lambda: shared.files.add(b"pump")):
                with pytest.raises(ValueError, match="without files; restart all workers"):
                    await call()
            things = await shared.records.collection("things", Inspection)
            async with Journal.open(tmp_path / "shop.db") as journal, things.mirror(DictTable()) as mirror:
                with pytest.raises(ValueError, match=r"has Calliope 0\.5\.0.*nothing was written"):
                    await visit(shared.records, things, visits_in(journal), "mill")
                assert (await things.get("mill"), await journal.head()) == (None, 0)
                with pytest.raises(ValueError, match="does not know the call 'mirror'; restart all workers"):
                    await mirror.catch_up()

    environment = os.environ | {"PYTHONPATH": str(old)}
    with Popen([sys.executable, "-P", "-c", WORKER], cwd=tmp_path, env=environment, stdin=PIPE, stdout=PIPE) as worker:
        assert worker.stdout.readline()
        asyncio.run(new_worker())
    assert "the mirror of things to DictTable writes nothing yet" in caplog.text
