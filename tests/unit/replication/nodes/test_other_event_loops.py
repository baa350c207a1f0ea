"""Fixtures, bridges and notebooks call a node from other tasks and event loops. No such call hangs."""

import ast
import asyncio
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace

import pytest

from calliope import JournalClosedError
from calliope.synchronous import background_loop
from crdts import GCounter
from replication import Node
from replication.keys.version_token import VersionToken
from replication.records import Records
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import PATIENCE_SECONDS, until


@dataclass
class Task:
    hours: int


@pytest.fixture
def app(tmp_path):
    """A node whose loop stands still during the test, like that of a module's fixture under pytest-asyncio."""

    async def opened():
        node = await stack.enter_async_context(Node.open("memory://", replica_id="a", files=tmp_path / "files"))
        records = await stack.enter_async_context(Records.open(node, tmp_path / "index.db"))
        tasks = await records.collection("tasks", Task)
        await tasks.insert(Task(1), id="first")
        await node.replicator.update("visits", GCounter, GCounter.increment)
        return SimpleNamespace(node=node, keys=node.replicator, records=records, tasks=tasks, run=home.run)

    with asyncio.Runner() as home:
        stack = AsyncExitStack()
        app = home.run(opened())
        home.run(check_unchanged(app))
        home.run(until_index_is_free(app))
        yield app
        home.run(check_unchanged(app))
        home.run(stack.aclose())


def mirror_lock(app):
    return app.records._backend.tables.followed["tasks"].mirror._lock


async def until_index_is_free(app):
    await until(lambda: not mirror_lock(app).locked())


async def check_unchanged(app):
    assert (await app.keys.get("visits", GCounter, "majority")).value == 1
    assert (await app.keys.find("visits")).value == 1
    assert await app.keys.expiry("visits") is None
    assert (await app.keys.wait_until("visits", lambda _: True)).value == 1
    assert len(await app.keys.updates("visits").take(1).run_collect()) == 1
    assert await app.tasks.get("first") == Task(1)
    assert await app.tasks.find() == {"first": Task(1)}


async def edit(app, hours=1):
    async with app.tasks.edit("first") as task:
        task.hours += hours


async def transact(app):
    async with app.records.transaction() as transaction:
        await transaction.insert(app.tasks, Task(2))


async def update_with_value(app, change):
    visits = await app.keys.get("visits", GCounter)
    change(visits)
    await app.keys.update("visits", visits)


def check_refused(call):
    with pytest.raises(JournalClosedError, match=r"another event loop.*loop_scope"):
        asyncio.run(asyncio.wait_for(call, PATIENCE_SECONDS))


WRITES_AND_WAITS = {
    "update": lambda app: app.keys.update("visits", GCounter, GCounter.increment),
    "delete": lambda app: app.keys.delete("visits"),
    "expire": lambda app: app.keys.expire("visits", 0.001),
    "renew": lambda app: app.keys.update("visits", GCounter, lambda _: None, expires_after=60),
    "quorum": lambda app: app.keys.get("visits", GCounter, replicas=2),
    "updates": lambda app: app.keys.updates("visits").run_collect(),
    "wait_until": lambda app: app.keys.wait_until("visits", lambda _: False),
    "wait_until_version": lambda app: app.keys.wait_until_version(VersionToken("b", 1)),
    "checkpoint": lambda app: app.keys.checkpoint(),
    "insert": lambda app: app.tasks.insert(Task(2)),
    "insert a list": lambda app: app.tasks.insert([Task(2)]),
    "edit": edit,
    "transaction": transact,
    "delete a record": lambda app: app.tasks.delete("first"),
    "watch": lambda app: app.tasks.watch().run_collect(),
    "replace": lambda app: app.tasks.replace("first", Task(2), was=Task(1)),
    "update with a value": lambda app: update_with_value(app, GCounter.increment),
    "quorum without a change": lambda app: app.keys.update("visits", GCounter, lambda _: None, replicas=2),
    "remove": lambda app: app.node.remove("b"),
    "leave": lambda app: app.node.leave(),
    "close": lambda app: app.node.__aexit__(None, None, None),
    "watch_sync_status": lambda app: app.node.watch_sync_status().run_collect(),
}


@pytest.mark.parametrize("name", WRITES_AND_WAITS)
def test_a_call_that_writes_or_waits_is_refused_and_changes_nothing(app, name):
    check_refused(WRITES_AND_WAITS[name](app))


def test_reads_that_wait_for_nothing_work(app):
    async def read_concurrently():
        await asyncio.gather(check_unchanged(app), check_unchanged(app), app.records.sql("SELECT 1"))

    asyncio.run(asyncio.wait_for(read_concurrently(), PATIENCE_SECONDS))


def test_writes_that_change_nothing_work(app):
    async def change_nothing():
        await app.keys.update("visits", GCounter, lambda _: None)
        await update_with_value(app, lambda _: None)
        await app.keys.delete("missing")
        await edit(app, hours=0)
        await app.tasks.replace("first", Task(1), was=Task(1))
        await app.tasks.settle("first")
        await app.tasks.delete("missing")
        async with app.records.transaction():
            assert await app.tasks.get("first") == Task(1)

    asyncio.run(asyncio.wait_for(change_nothing(), PATIENCE_SECONDS))


def test_threads_write_values_with_times_through_a_bridge():
    def visit(key):
        bridge.call(node.replicator.update, key, GCounter, GCounter.increment, expires_after=3600)
        return bridge.call(node.replicator.expiry, key)

    with (
        background_loop() as bridge,
        bridge.entered(Node.open("memory://", replica_id="a")) as node,
        ThreadPoolExecutor(4) as threads,
    ):
        assert None not in list(threads.map(visit, "abcdabcd"))
        assert bridge.call(node.replicator.get, "a", GCounter).value == 2


def test_a_collection_is_refused_in_another_loop_and_can_then_be_declared(app):
    async def insert_and_wait_for_the_index():
        await more.insert(Task(2))
        await until(lambda: app.records._backend.tables.followed["more"].row_count)

    with pytest.raises(JournalClosedError, match="opened in another event loop"):  # its fields are in the journal
        asyncio.run(app.records.collection("more", Task))
    more = app.run(app.records.collection("more", Task))
    app.run(insert_and_wait_for_the_index())


def test_a_node_outlives_the_loop_that_added_its_first_file(app):
    photo = asyncio.run(app.node.files.add(b"photo"))
    app.run(app.keys.update("photos", GCounter, GCounter.increment))
    app.run(until(lambda: app.node._file_upkeep._has_scanned))
    assert app.run(app.node.files.fetch(photo)).read_bytes() == b"photo"


def test_closing_records_in_another_loop_explains_itself(app, tmp_path):
    stack = AsyncExitStack()
    app.run(stack.enter_async_context(Records.open(app.node, tmp_path / "second.db")))
    with pytest.raises(RuntimeError, match="opened in another event loop"):
        asyncio.run(asyncio.wait_for(stack.aclose(), PATIENCE_SECONDS))


def test_a_download_is_refused_while_the_loop_of_its_node_stands_still(tmp_path):
    async def opened(name, **options):
        node = Node.open("memory://", replica_id=name, files=tmp_path / name, **options)
        return await stack.enter_async_context(node)

    with asyncio.Runner() as home:
        stack = AsyncExitStack()
        keeper = home.run(opened("keeper", listen="127.0.0.1:0"))
        device = home.run(opened("device", peers=[keeper.address]))
        photo = home.run(keeper.files.add(b"photo"))
        home.run(device.files.missing())
        home.run(device.sync())
        check_refused(device.files.fetch(photo))
        home.run(stack.aclose())


def test_updates_of_a_prefix_cannot_continue_in_another_loop(app):
    inlet = app.keys._following.prefix_inlet("none", end_of_present=True)
    app.run(inlet.pull(1))
    check_refused(inlet.pull(1))
    app.run(inlet.aclose())


@pytest.mark.parametrize("lock_of", [mirror_lock, lambda app: app.records._backend.tables.index._turn])
def test_a_query_does_not_wait_for_a_busy_index(app, lock_of):
    async def query_while_busy():
        async with lock_of(app):
            await asyncio.to_thread(check_refused, app.tasks.find())

    app.run(query_while_busy())


def test_a_memory_network_works_through_a_bridge():
    def node(name):
        return Node.open("memory://", replica_id=name, transport=network.transport(name, address=name), peers=["a"])

    with (
        background_loop() as bridge,
        bridge.entered(MemoryNetwork()) as network,
        bridge.entered(node("a")),
        bridge.entered(node("b")) as b,
    ):
        bridge.call(b.replicator.update, "visits", GCounter, GCounter.increment, replicas=2, timeout=PATIENCE_SECONDS)


@pytest.mark.slow
def test_the_node_of_the_manual_stays_open_across_cells(tmp_path, monkeypatch):
    page = (Path(__file__).parents[4] / "docs/learn/examples.md").read_text(encoding="utf-8")
    first, later, last = re.split(r"# In .*", page.split("```py\n")[1].split("```")[0])
    monkeypatch.chdir(tmp_path)
    names = {}
    with asyncio.Runner() as kernel:  # each cell is a task of its own
        for cell in (first, later, first, last, first, later, "visits = await node.replicator.find('visits')", last):
            kernel.run(eval(compile(cell, "cell", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names))
    assert names["visits"].value == 2


def test_a_wait_joins_no_crowd_of_another_loop(app):
    async def wait_in_both_loops():
        first = asyncio.create_task(app.node.wait_until_held(1))
        await asyncio.sleep(0)  # its crowd gathers now, and this loop stands still
        with ThreadPoolExecutor(1) as threads, pytest.raises(JournalClosedError, match="another event loop"):
            threads.submit(asyncio.run, asyncio.wait_for(app.node.wait_until_held(1), PATIENCE_SECONDS)).result()
        await first

    app.run(wait_in_both_loops())
