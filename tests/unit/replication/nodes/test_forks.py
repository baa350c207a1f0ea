"""A disk is cloned with its mark file. Real nodes report the fork, and an operator can end it."""

import json
import shutil

import pytest
from aiohttp import ClientSession

from calliope import Journal
from calliope.copying import back_up, restore
from crdts import ORSet
from replication import Node, QuorumTimeoutError, WriteRefusedError
from replication.core.forks import checksums
from replication.core.forks.checksums import Checksums
from replication.core.settings import Settings
from replication.http_api.server import Tokens, serving
from replication.transports.memory import MemoryNetwork
from tests.helpers.ended_logs import at_any_age as at_any_age
from tests.helpers.waiting import until
from tests.unit.replication.nodes.restoring import Noted

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

LONG = 60.0
"""Seconds that only end what hangs."""


@pytest.fixture
async def opened(tmp_path):
    """Return a function that opens the node in a folder. The folder has the journal and the mark file."""
    async with MemoryNetwork() as network:

        def opened(name, *peers, folder=None):
            place = tmp_path / (folder or name)
            place.mkdir(exist_ok=True)
            transport, settings = network.transport(name, address=name), Settings(gossip_interval_seconds=0.02)
            options = {"transport": transport, "settings": settings, "mark_file": place / "mark"}
            return Node.open(place / "journal.db", replica_id=name, peers=peers, **options)

        yield opened


async def sell(node, *items, replicas=1):
    for item in items:
        await node.replicator.update(
            "sold", ORSet, lambda sold, item=item: sold.add(item), replicas=replicas, timeout=LONG
        )


async def sold(node, replicas=1):
    return (await node.replicator.get("sold", ORSet, replicas, LONG)).value


async def compact(node):
    """Drop all operations from the log. The checkpoint stores their checksums."""
    store = node.journal.store
    await node.replicator.checkpoint()
    assert Checksums(await store.remembered(), store.checkpoint).recalled_through == store.checkpoint
    await store.forget_operations(through=store.checkpoint)
    assert store.floor == store.vector


@pytest.fixture
def fork(opened, tmp_path):
    """Return a function that lets the server hold the original's branch, and a clone hold another one."""

    async def fork(original, clone, *, compacts=False):
        async with opened("server") as server, opened("till", "server") as till:
            await sell(till, "tea", replicas=2)
        shutil.copytree(tmp_path / "till", tmp_path / "clone")
        async with opened("server") as server, opened("till", "server") as till:
            await sell(till, *original, replicas=2)
            if compacts:
                await compact(server)
        async with opened("till", folder="clone") as till:
            await sell(till, *clone)
            if compacts:
                await compact(till)

    return fork


@pytest.mark.parametrize("compacts", [False, True], ids=["log", "compacted"])
@pytest.mark.parametrize(("original", "clone"), [("a", "x"), ("abc", "x"), ("a", "xyz")])
@pytest.mark.slow
async def test_both_sides_report_a_fork_and_exchange_nothing(opened, fork, caplog, original, clone, compacts):
    await fork(original, clone, compacts=compacts)
    async with opened("server") as server, opened("till", "server", folder="clone") as till:
        await until(lambda: server.forks and till.forks)
        assert [await sold(server), await sold(till)] == [{"tea", *original}, {"tea", *clone}]
        for node in (server, till):
            with pytest.raises(QuorumTimeoutError, match="another branch of the forked log"):
                await node.wait_until_held(2, 0.02)
            [report] = node.forks
            assert report.startswith(f"log {next(iter(server.journal.store.vector))} has forked")
            await until(lambda report=report: report in caplog.text)  # the line can wait for a commit
            assert caplog.text.count(report) == 1


@pytest.mark.parametrize(("original", "clone"), [("abc", "x"), ("a", "xyz")])
@pytest.mark.slow
async def test_a_fork_is_found_between_newcomers_that_got_snapshots(opened, fork, original, clone):
    await fork(original, clone, compacts=True)
    async with opened("server"), opened("phone", "server") as phone:
        await sold(phone, 2)
    async with opened("till", folder="clone"), opened("tablet", "till") as tablet:
        await sold(tablet, 2)
    async with opened("phone") as phone, opened("tablet", "phone") as tablet:
        await until(lambda: phone.forks and tablet.forks)


@pytest.mark.slow
async def test_a_mark_that_was_rolled_back_is_harmless_if_the_replica_catches_up_before_it_writes(opened, fork):
    await fork("abc", "")
    async with opened("server") as server, opened("till", "server", folder="clone") as till:
        await sold(till, 2)
        await sell(till, "x", replicas=2)
        assert await sold(server) == await sold(till) == {"tea", *"abcx"}
        assert server.forks == till.forks == []


@pytest.mark.parametrize("is_comparable", [True, False])
@pytest.mark.slow
async def test_a_node_warns_if_its_own_log_cannot_be_compared(opened, tmp_path, monkeypatch, caplog, is_comparable):
    monkeypatch.setattr(checksums, "SEGMENT_ENTRIES", 4)
    monkeypatch.setattr(checksums, "SEGMENTS_MAX", 64 if is_comparable else 2)
    async with opened("server") as server, opened("till", "server") as till:
        await sell(till, *"abc", replicas=2)
        await back_up(tmp_path / "till" / "journal.db", tmp_path / "backup")
        await sell(till, *range(30), replicas=2)
        await compact(server)
    (tmp_path / "restored").mkdir()
    await restore(tmp_path / "backup", tmp_path / "restored" / "journal.db")
    async with opened("server") as server, opened("till", "server", folder="restored") as till:
        assert await sold(till, 2) == {*"abc", *range(30)}
        assert server.forks == till.forks == []
    assert caplog.text.count("is too far ahead to compare entry 3") == (0 if is_comparable else 1)


@pytest.mark.slow
async def test_a_fork_of_the_log_from_before_the_first_node_is_reported(opened, tmp_path):
    async def write(folder, text):
        (tmp_path / folder).mkdir(exist_ok=True)
        async with Journal.open(tmp_path / folder / "journal.db") as journal:
            await journal.replicated_event_stream("notes", Noted, replica_id="writer", follows="observed").persist(
                Noted(text)
            )

    await write("one", "a")
    shutil.copytree(tmp_path / "one", tmp_path / "other")
    for folder, text in (("one", "b"), ("one", "c"), ("other", "x")):
        await write(folder, text)
    async with opened("one") as one, opened("other", "one") as other:
        await until(lambda: one.forks and other.forks)


@pytest.mark.slow
async def test_the_health_check_fails_until_the_operator_has_replaced_one_side(opened, fork):
    await fork("ab", "x")
    async with (
        opened("server") as server,
        serving(server, "127.0.0.1:0", Tokens(admit_all=True)) as url,
        ClientSession() as session,
    ):

        async def health(route="health"):
            async with session.get(f"{url}/{route}") as response:
                return response.status, await response.text()

        async with opened("till", "server", folder="clone") as clone:
            await until(lambda: server.forks)
            saved = await sold(clone)
        status, text = await health()
        [report] = server.forks
        assert (status, json.loads(text)["error"], await server.why_not_ready()) == (503, report, report)
        assert json.loads((await health("ready"))[1])["error"] == report
        assert json.loads((await health("ui/data/about"))[1])["forks"] == [report]
        assert "\ncalliope_forks 1\n" in (await health("metrics"))[1]
        await server.remove("till")
        async with opened("till-1", "server", folder="till") as original, opened("till-2", "server") as replaced:
            await sell(replaced, *saved, replicas=3)
            for node in (server, original, replaced):
                assert (await sold(node, 3), node.forks) == ({"tea", *"abx"}, [])
        assert (await health())[0] == 200


@pytest.mark.slow
async def test_the_entries_of_a_node_form_one_chain_over_restarts(opened):
    firsts = []
    for items in ("ab", "c", "de"):
        async with opened("till") as till:
            store = till.journal.store
            firsts.append(store.vector[store.log_id] + 1)
            await sell(till, *items)
            entries = (await store.read_log(have=store.floor, after=0, bytes_max=2**20)).entries
    assert len(entries) >= 5
    assert [entry.number for entry in entries if entry.is_seam] == firsts
    assert [entry.previous_checksum for entry in entries[1:]] == [entry.checksum for entry in entries[:-1]]


@pytest.fixture
def small_ring(monkeypatch):
    monkeypatch.setattr(checksums, "SEGMENT_ENTRIES", 2)
    monkeypatch.setattr(checksums, "SEGMENTS_MAX", 3)


MANY = "abcdefghijklmnop"


@pytest.mark.parametrize("meets", ["itself", "on a new log", "through a third"])
@pytest.mark.parametrize(("original", "clone"), [(MANY, "x"), ("a", MANY.upper()), (MANY * 2, MANY.upper())])
@pytest.mark.slow
async def test_a_fork_older_than_the_checksums_is_reported(small_ring, opened, fork, tmp_path, original, clone, meets):
    await fork(original, clone, compacts=True)
    name, folder = "till", "clone"
    if meets != "itself":
        (tmp_path / "clone" / "mark").unlink()
    if meets == "through a third":
        async with opened("till", folder="clone"), opened("tablet", "till") as tablet:
            await sold(tablet, 2)
        name = folder = "tablet"
    async with opened("server") as server, opened(name, "server", folder=folder) as other:
        await until(lambda: server.forks and other.forks)
        assert [await sold(server), await sold(other)] == [{"tea", *original}, {"tea", *clone}]


@pytest.mark.parametrize("keeps_mark", [False, True])
@pytest.mark.slow
async def test_an_old_image_with_unsent_writes_is_no_fork(small_ring, opened, tmp_path, keeps_mark):
    async with opened("till") as till:
        await sell(till, "tea", "milk")
        await compact(till)
    shutil.copytree(tmp_path / "till", tmp_path / "image", ignore=None if keeps_mark else lambda *_: ["mark"])
    async with opened("server") as server:
        async with opened("till", "server") as till:
            await sell(till, *MANY, replicas=2)
        await compact(server)
        async with opened("till", "server", folder="image") as till:
            assert await sold(till, 2) == {"tea", "milk", *MANY}
            await sell(till, "x", replicas=2)
            assert server.forks == till.forks == []


@pytest.mark.parametrize("folder", ["till", "empty"])
@pytest.mark.slow
async def test_the_report_ends_when_the_replica_returns_without_its_branch(opened, fork, folder):
    await fork("ab", "x")
    async with opened("server") as server:
        async with opened("till", "server", folder="clone"):
            await until(lambda: server.forks)
        async with opened("till", "server", folder=folder) as till:
            await sell(till, "y", replicas=2)
            assert (server.forks, await sold(till, 2)) == ([], {"tea", *"aby"})


@pytest.mark.slow
async def test_the_removed_side_refuses_writes_also_after_a_restart(opened, fork, caplog):
    await fork("ab", "x")
    async with opened("till", folder="clone"), opened("tablet", "till") as tablet:
        await sold(tablet, 2)
    async with opened("server") as server:
        for name, folder in (("tablet", "tablet"), ("till", "clone")):
            async with opened(name, "server", folder=folder) as node:
                await until(lambda: server.forks and node.forks)
                await server.remove(name)
                await until(lambda name=name: f"replica {name} was removed" in caplog.text)
                assert (node.forks, "was removed" in await node.why_not_ready()) == ([], True)
            async with opened(name, folder=folder) as node:
                with pytest.raises(WriteRefusedError):
                    await sell(node, "lost")
                assert await sold(node) == {"tea", "x"}
        assert (server.forks, await server.why_not_ready()) == ([], "")
