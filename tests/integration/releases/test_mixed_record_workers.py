"""Workers of two releases share a node: t-strings, request ids, and the note of a class's fields."""

import asyncio
import os
import sys
from contextlib import contextmanager
from dataclasses import make_dataclass
from subprocess import PIPE, Popen

import pytest

from replication import RequestId
from replication.asgi import SharedNode
from tests.integration.releases.driver import PATIENCE_SECONDS

pytestmark = pytest.mark.soak

Dose = make_dataclass("Dose", [("milligrams", int, 0)])

WORKER = """
import asyncio, dataclasses, sys
from replication import RequestId, RequestIdError
from replication.asgi import SharedNode

Dose = dataclasses.make_dataclass("Dose", [("milligrams", int, 0)])

async def main():
    shared = SharedNode("ward.db", replica_id="web", index="index")
    async with shared.running():
        doses = await shared.records.collection("doses", Dose)
        await doses.insert_many({"bed": Dose(5)}, skip_existing=True)
        print("ready", flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            text, milligrams = line.split()
            request_id = RequestId(text, content=milligrams.encode())
            try:
                async with shared.records.transaction(request_id=request_id) as change:
                    await change.replace(doses, "bed", Dose(int(milligrams)), was=Dose(5))
                print("repeated" if change.is_repeated else "stored", flush=True)
            except RequestIdError:
                print("refused", flush=True)

asyncio.run(main())
"""


@contextmanager
def old_worker(old, folder):
    """Provide a function that sends a line to a worker of the old release, and returns its answer."""
    command, environment = [sys.executable, "-P", "-c", WORKER], os.environ | {"PYTHONPATH": str(old)}
    with Popen(command, cwd=folder, env=environment, stdin=PIPE, stdout=PIPE, text=True, bufsize=1) as worker:

        async def answer(line=""):
            worker.stdin.write(line and f"{line}\n")
            return (await asyncio.to_thread(worker.stdout.readline)).strip()

        yield answer, worker


def shared_in(folder):
    return SharedNode(folder / "ward.db", replica_id="web", index=folder / "index")


async def save(shared, doses, request_id, milligrams):
    async with shared.records.transaction(request_id=RequestId(request_id, content=b"%d" % milligrams)) as change:
        await change.replace(doses, "bed", Dose(milligrams), was=Dose(5))
    return change.is_repeated


def test_a_new_node_recognises_retries_between_old_and_new_workers(old, tmp_path):
    async def main():
        async with asyncio.timeout(PATIENCE_SECONDS), (shared := shared_in(tmp_path)).running():
            doses = await shared.records.collection("doses", Dose)
            with old_worker(old, tmp_path) as (answer, worker):
                assert await answer() == "ready"
                assert [await answer(line) for line in ("a 100", "a 100", "a 10")] == ["stored", "repeated", "refused"]
                assert [await save(shared, doses, "a", 100), await save(shared, doses, "b", 50)] == [True, False]
                assert await answer("b 50") == "repeated"
                worker.stdin.close()
                await asyncio.to_thread(worker.wait)

    asyncio.run(main())


def test_a_new_worker_uses_an_old_node_and_keeps_its_receipts_and_fields_when_it_takes_over(old, tmp_path):
    async def main():
        with old_worker(old, tmp_path) as (answer, worker):
            assert [await answer(), await answer("a 100")] == ["ready", "stored"]
            async with asyncio.timeout(PATIENCE_SECONDS), (shared := shared_in(tmp_path)).running():
                doses = await shared.records.collection("doses", Dose)
                where = t"milligrams IN (SELECT value FROM json_each({[100]})) AND id != {"it's :a"}"
                assert await doses.watch(where).take(1).run_collect() == [await doses.find(where)]
                assert await shared.records.sql(t"SELECT id FROM doses WHERE {where}") == [("bed",)]
                assert await save(shared, doses, "a", 100)
                assert [await save(shared, doses, "b", 50) for _ in range(2)] == [False, True]
                worker.stdin.close()
                await asyncio.to_thread(worker.wait)

                assert await save(shared, doses, "a", 100)
                async with (later := shared_in(tmp_path)).running():
                    with pytest.raises(ValueError, match="lacks the field 'milligrams'"):
                        await later.records.collection("doses", make_dataclass("Dose", [("amount", int, 0)]))

    asyncio.run(main())
