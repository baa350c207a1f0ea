"""Events and mirrors in workers, on a hub and on a full disk; and the programs of their page in the manual."""

import json
import os
import socket
import subprocess
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from urllib.request import urlopen
from uuid import uuid4

import anyio
import pytest

from calliope import Journal
from calliope.synchronous import SyncJournal
from replication.asgi import key_calls, shared_mirrors
from replication.records import Records, RowsRefusedError
from replication.spaces import Hub
from tests.helpers import postgres
from tests.helpers.asgi_server import ROOT
from tests.helpers.manual import programs_in
from tests.integration.records.workers import MILL, declared
from tests.integration.records.workers import nodes as nodes
from tests.integration.records.workers import things as things
from tests.unit.replication.records.devices import DictTable, Inspection, Visited, visit, visits_in

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

PAGE = "docs/programs/records-on-the-server.md"

FILLING = """
import asyncio, pathlib, resource, sys
from calliope import StorageError
from tests.unit.replication.records.devices import alone, visit, visits_in

async def main(folder):
    async def check():
        sites = [each.site for each in await stream.query().run_collect()]
        assert sites == [*await things.find()] == [*map(str, range(1000, 1000 + len(sites)))]
        assert number - 1000 <= len(sites)

    number = 1000
    for pages in range(10, 50, 7):  # the disk ends at different places in a commit
        async with alone(folder) as (node, records, things):
            stream = visits_in(node.journal)
            await check()
            size = (folder / "journal.db-wal").stat().st_size + pages * 4096
            resource.setrlimit(resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))
            try:
                for number in range(number, 9999):
                    await visit(records, things, stream, str(number))
            except StorageError:
                print("full")
            resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
            await check()
    assert number > 1000

asyncio.run(main(pathlib.Path(sys.argv[1])))
"""


def test_a_full_disk_stores_the_record_and_its_event_or_neither(folder_in_memory):
    command = [sys.executable, "-B", "-c", FILLING, folder_in_memory]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=200)
    assert (done.returncode, done.stdout) == (0, "full\n" * 6), done.stderr


async def test_events_count_once_and_a_mirror_goes_on_after_a_takeover(nodes, tmp_path, monkeypatch):
    monkeypatch.setattr(key_calls, "ENDING_SECONDS", 0)
    first, ends, has_ended = DictTable(), anyio.Event(), anyio.Event()
    second = DictTable(first.rows)

    async def first_worker(task_status):
        async with nodes[0].running(), (await declared(nodes[0])).mirror(first):
            task_status.started()
            await ends.wait()
        has_ended.set()

    async with anyio.create_task_group() as tasks:
        await tasks.start(first_worker)
        async with nodes[1].running(), Journal.open(tmp_path / "shop.db") as journal:
            things, stream = await declared(nodes[1]), visits_in(journal)
            async with things.mirror(second) as mirror:
                for site in "aab":
                    await visit(nodes[1].records, things, stream, site)
                    await mirror.catch_up()
                    assert site in first.rows
                    ends.set()
                    await mirror.catch_up()
                    await has_ended.wait()
            assert await stream.query().run_collect() == [Visited("a"), Visited("b")]
    assert (first.written, second.written) == (["a"], ["b"])


async def test_each_worker_learns_what_holds_up_each_mirror(things, monkeypatch):
    async with AsyncExitStack() as stack:
        for each in things:
            good = await stack.enter_async_context(each.mirror(DictTable()))
            bad = await stack.enter_async_context(each.mirror(DictTable(refused=MILL)))
        await good.catch_up()
        with pytest.raises(RowsRefusedError) as raised:
            await bad.catch_up()
        assert raised.value.reasons == {"mill": "ValueError: too bad"}
    monkeypatch.setattr(shared_mirrors, "TAKEOVER_SECONDS", 0)
    async with things[1].mirror(DictTable()) as mirror:
        with pytest.raises(ValueError, match="lacks mirror 1 of things to DictTable"):
            await mirror.catch_up()


@pytest.mark.parametrize("fault", [{"is_down": True}, {"refused": MILL}], ids=["down", "refused"])
async def test_a_space_closes_only_when_its_mirror_has_caught_up(tmp_path, fault):
    @asynccontextmanager
    async def running(space):
        async with Records.open(space.node, space.folder / "index.db") as records:
            things = await records.collection("things", Inspection)
            async with things.mirror(table):
                yield things
        closed.set()

    table, closed = DictTable(**fault), anyio.Event()
    async with Hub.open(tmp_path / "hub", running=running, idle_seconds=0.05) as hub:
        await hub.registry.add_space("acme")
        async with hub.space("acme") as space:
            await space.state.insert(MILL, id="mill")
        with anyio.move_on_after(0.6):
            await closed.wait()
        table.is_down, table.refused = False, ()
        with anyio.fail_after(60):
            await closed.wait()
        assert table.records == {"mill": MILL}


def test_the_manual_copies_in_both_directions_with_postgres(postgres_url, tmp_path):
    import psycopg

    def run():
        command = [sys.executable, "-c", programs_in(PAGE)[1], postgres_url]
        environment = os.environ | {"PGOPTIONS": f"-csearch_path={schema}"}
        return subprocess.check_output(
            command, cwd=tmp_path, env=environment, stderr=subprocess.STDOUT, text=True, timeout=120
        )

    with psycopg.connect(postgres_url, autocommit=True) as database:
        schema = postgres.new_schema()
        database.execute(f"CREATE SCHEMA {schema}; SET search_path = {schema}")
        database.execute("CREATE TABLE prices (id, cents) AS VALUES ('a', 1), ('b', 2)")
        assert run() == "{'a': Price(cents=1), 'b': Price(cents=2)}\n"
        database.execute("DELETE FROM prices; INSERT INTO prices VALUES ('b', 3); INSERT INTO orders VALUES ('x')")
        assert run() == "{'b': Price(cents=3)}\n"
        assert database.execute("SELECT status FROM orders").fetchall() == [("new",)] * 2


def test_the_manual_takes_each_order_once_under_gunicorn(tmp_path):
    def order(request_id):
        with urlopen(f"http://127.0.0.1:{listener.getsockname()[1]}/orders/{request_id}", b"", timeout=120) as answer:
            return json.load(answer)["id"]

    (tmp_path / "office.py").write_text(programs_in(PAGE)[2])
    (tmp_path / "gunicorn.conf.py").write_text("def post_worker_init(worker): print('ready', flush=True)")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        options = "--workers=2", "--timeout=120", "--log-level=warning", f"--bind=fd://{listener.fileno()}"
        with subprocess.Popen(
            [sys.executable, "-m", "gunicorn", "office", *options],
            cwd=tmp_path,
            env=os.environ | {"HOME": str(tmp_path), "PYTHONUNBUFFERED": ""},
            pass_fds=[listener.fileno()],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        ) as server:
            try:
                assert [server.stdout.readline() for _ in range(2)] == [b"ready\n"] * 2
                ids = {*map(order, [uuid4() for _ in range(4)] * 2)}
            finally:
                server.terminate()
            assert server.stdout.read() == b""
    with SyncJournal.open(tmp_path / "office.db") as journal:
        assert len(ids) == journal.head() == 4
