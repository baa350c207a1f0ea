"""A replica that may be an older copy counts for no read at a majority. A loss that shows later causes a warning."""

import json
import shutil
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from crdts import ORSet
from replication import Node, QuorumTimeoutError
from replication.core.quorums.questions import Questions
from replication.restarts import restores
from replication.restarts.birth_times import birth_ns
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.simulation.node_stories import copy_of
from tests.unit.replication.nodes.operation.clusters import add, in_virtual_time

pytestmark = [pytest.mark.slow, pytest.mark.event_loops("asyncio")]

PATIENCE = 60
SAMPLE = Path(__file__).parents[4] / "data" / "stored" / "doubts-1.json"


@asynccontextmanager
async def nodes_in(folder, **options_of_b):
    """Yield a function that opens a, b or c. Only a and b have the milk, and "backup" has the files of b without it."""

    def node(name):
        (folder / name).mkdir(exist_ok=True)
        options = {"transport": network.transport(name, address=name), "peers": sorted({*"abc"} - {name})}
        return Node.open(folder / name / "j.db", replica_id=name, **options, **(options_of_b if name == "b" else {}))

    async with MemoryNetwork() as network:
        async with node("a") as a:
            async with node("b"), node("c"):
                await add(a, "tea", replicas=3)
            shutil.copytree(folder / "b", folder / "backup")
            async with node("b") as b:
                await add(b if options_of_b else a, "milk", replicas=2)
        yield node


async def read(node, replicas="majority"):
    return (await node.replicator.get("set", ORSet, replicas, PATIENCE)).value


def doubts(caplog):
    return [each for each in caplog.messages if "majority" in each]


async def is_refused(node) -> bool:
    """Return whether a read at a majority fails, although the other running node answers."""
    await read(node, 2)
    try:
        await node.replicator.get("set", ORSet, "majority", 0.2)
    except QuorumTimeoutError as error:
        return "restored or copied" in str(error)
    return False


def copy_over(folder, files):
    (folder / "b/j.db-mark").unlink()
    for file in (folder / "backup").glob(files):
        shutil.copy2(file, folder / "b")


def replace_folder(folder):
    shutil.rmtree(folder / "b")
    shutil.copytree(folder / "backup", folder / "b")


RESTORES = {
    "all files": lambda folder: copy_over(folder, "j.db*"),
    "the journal": lambda folder: copy_over(folder, "j.db"),
    "the folder": replace_folder,
}


@pytest.mark.anyio
@pytest.mark.parametrize("reader", "bc")
@pytest.mark.parametrize("restore", RESTORES)
async def test_a_copy_counts_for_no_read_until_it_has_caught_up(tmp_path, caplog, reader, restore):
    async with nodes_in(tmp_path) as node:
        RESTORES[restore](tmp_path)
        for _ in range(2):
            async with node("b") as b, node("c") as c:
                assert await is_refused({"b": b, "c": c}[reader])
        assert not doubts(caplog)
        async with node("b") as b, node("c"), node("a"):
            assert await read(b) == {"tea", "milk"}
            await until(lambda: not b._core.is_recovering)
        async with node("b") as b, node("c") as c:
            assert await read(b) == await read(c) == {"tea", "milk"}


@pytest.mark.anyio
async def test_a_new_mode_is_no_sign_of_a_copy(tmp_path):
    async with nodes_in(tmp_path) as node:
        if not birth_ns(tmp_path):
            pytest.skip("this file system has no birth times")
        lock = tmp_path / "b/j.db-node"
        for _ in range(2):  # the second time, the mode stays as it is
            changed = lock.stat().st_ctime_ns
            while lock.stat().st_ctime_ns == changed:
                for file in (tmp_path / "b").iterdir():
                    file.chmod(0o660)
            async with node("b") as b, node("c") as c:
                assert not b._core.is_recovering
                assert await read(b) == await read(c) == {"tea", "milk"}


@pytest.mark.anyio
@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_copy_from_the_last_run_shows_without_its_lock_file(tmp_path, is_cancelled):
    async with nodes_in(tmp_path) as node:
        with anyio.CancelScope() as scope:
            async with node("a") as a, node("b"):
                copy = "mkdir ../hot && cp j.db j.db-wal j.db-mark ../hot"  # another process, which has no locks
                await anyio.run_process(copy, cwd=tmp_path / "b")
                await add(a, "eggs", replicas=2)
                if is_cancelled:
                    scope.cancel()
                    await anyio.sleep_forever()
        shutil.copytree(tmp_path / "hot", tmp_path / "b", dirs_exist_ok=True)
        async with node("b") as b, node("c"):
            assert await is_refused(b)


@pytest.mark.anyio
async def test_a_mark_file_shows_a_disk_image(tmp_path, monkeypatch):
    monkeypatch.setattr(restores, "_changed", lambda _: b"an image keeps this time")
    async with nodes_in(tmp_path, mark_file=tmp_path / "mark") as node:
        shutil.copytree(tmp_path / "backup", tmp_path / "b", dirs_exist_ok=True)
        async with node("b") as b, node("c"):
            assert await is_refused(b)


@pytest.mark.anyio
@pytest.mark.parametrize("has_mark_file", [False, True])
async def test_a_restart_is_no_sign_of_a_loss(tmp_path, caplog, has_mark_file):
    options = {"mark_file": tmp_path / "mark"} if has_mark_file else {}
    async with nodes_in(tmp_path, **options) as node, node("b") as b, node("c") as c:
        assert await read(b) == await read(c) == {"tea", "milk"}
    assert not doubts(caplog)


@pytest.mark.anyio
async def test_a_stored_doubt_goes_on(tmp_path):
    async with nodes_in(tmp_path) as node:
        async with Journal.open(tmp_path / "b/j.db") as journal:
            for name, fact in json.loads(SAMPLE.read_text()).items():
                await journal.store.remember(name, bytes.fromhex(fact))
        async with node("b") as b, node("c"):
            assert await is_refused(b)


@pytest.mark.parametrize("had_disks", [False, True])
@in_virtual_time
async def test_empty_replicas_that_met_only_each_other_report_their_reads_when_the_loss_shows(
    cluster, caplog, had_disks
):
    if had_disks:
        await cluster.form("abc")
        await anyio.sleep(30)  # the replicas store what the others hold
        await cluster.stop(*"abc")
        del cluster.stores["b"], cluster.stores["c"]
    b, _ = await cluster.start("b", "a", "c"), await cluster.start("c", "a", "b")
    assert await read(b) == set()
    assert not doubts(caplog), "this looks exactly like a first start"
    caplog.clear()
    await cluster.start("a", "b", "c")
    await anyio.sleep(30)
    late = {each.partition(" has lost its disk or was restored, which shows only now")[0] for each in doubts(caplog)}
    assert late == ({"replica b", "replica c"} if had_disks else set())


@pytest.mark.parametrize("reader", "bc")
@pytest.mark.parametrize("start", ["image", "empty"])
@in_virtual_time
async def test_a_start_without_a_sign_of_a_loss_causes_no_warning(cluster, caplog, start, reader):
    if start == "image":
        a, *_ = await cluster.form("abc")
        await cluster.stop("b", "c")
        image = cluster.stores["b"]
        await cluster.start("b", "a")
        await add(a, "milk", replicas=2)
        await cluster.stop("a", "b")
        cluster.stores["b"] = image
    nodes = {"b": await cluster.start("b", "a", "c"), "c": await cluster.start("c", "a", "b")}
    await anyio.sleep(30)
    for _ in range(2):
        assert "milk" not in await read(nodes[reader])
        await anyio.sleep(30)
    assert not caplog.messages


@pytest.mark.parametrize("names", ["abc", "abcde"])
@in_virtual_time
async def test_reads_rely_on_a_checked_start_without_a_warning(cluster, caplog, names):
    await cluster.form(names)
    await cluster.stop("b")
    b = await cluster.start("b", "a", "c")
    await anyio.sleep(30)
    await read(b)
    await cluster.stop(*names[len(names) // 2 + 1 :])
    await anyio.sleep(100)
    assert await read(b) == {"first"}
    await anyio.sleep(30)
    assert not doubts(caplog)


@in_virtual_time
async def test_a_doubt_does_not_ask_for_ever_while_a_member_is_away(cluster, monkeypatch):
    await cluster.form("abc")
    await cluster.stop("a", "c")
    cluster.stores["c"] = store = copy_of(cluster.stores["c"])
    await store.remember("doubts", bytes.fromhex(json.loads(SAMPLE.read_text())["doubts"]))
    asked, answer = [], Questions.answer
    monkeypatch.setattr(Questions, "answer", lambda *arguments: (asked.append(arguments), answer(*arguments)))
    await cluster.start("c", "b")
    await anyio.sleep(200)
    count = len(asked)
    await anyio.sleep(200)
    assert len(asked) == count > 0


@in_virtual_time
async def test_a_read_that_relied_on_an_image_is_reported_when_the_writer_returns(cluster, caplog):
    a, *_ = await cluster.form("abc")
    await cluster.stop("b", "c")
    image = copy_of(cluster.stores["b"])
    await cluster.start("b", "a")
    await add(a, "milk", replicas=2)
    await a.sync()
    await cluster.stop("a", "b")
    cluster.stores["b"] = image
    await cluster.start("b", "a", "c")
    assert "milk" not in await read(await cluster.start("c", "a", "b"))

    await cluster.start("a", "b", "c")
    await anyio.sleep(30)

    assert any("replica b" in each for each in doubts(caplog))


@in_virtual_time
async def test_a_replica_catches_up_with_a_member_through_another_one(cluster, caplog):
    cluster.part("a", "b")
    _, _, b = await cluster.start("c"), await cluster.start("a", "c"), await cluster.start("b", "c")
    await anyio.sleep(30)
    await cluster.stop("a")
    await read(b)
    assert not doubts(caplog)
