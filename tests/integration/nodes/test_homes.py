"""Homes on each store, also in workers that open the journal beside its node."""

import shutil
from collections.abc import Iterator
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import anyio
import pytest

from calliope import CorruptRecordError, Journal, UntypedEvent
from calliope.copying import back_up, restore
from calliope.domain import EVERY_SITE, HomeError, Rejection, homes
from calliope.domain.homes import watch_of
from calliope.streams import site as sites
from replication import Node
from replication.spaces import Hub, Reader
from tests.helpers import nats, postgres
from tests.helpers.waiting import until
from tests.unit.calliope.sqlite.damaged_journals import execute
from tests.unit.replication.homes.box_office import FOLLOWERS, Sold, halls, projection, receptor, sell

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

ANY_PORT = "127.0.0.1:0"


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def urls(request, tmp_path) -> Iterator[list[str]]:
    """The journal of the home, and an empty one that replaces it."""
    if request.param == "sqlite":
        yield [str(tmp_path / name) for name in ("berlin.db", "new.db")]
    elif request.param == "postgres":
        server = request.getfixturevalue("postgres_url")
        yield [postgres.url_of_schema(server, postgres.new_schema()) for _ in range(2)]
    else:
        with nats.own_server() as running:
            yield [nats.url_of_journal(running.url, nats.new_journal()) for _ in range(2)]


@pytest.fixture
def impatient(monkeypatch):
    """A context in which a command gives up at once."""

    async def refusal(repository, match: str) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(homes, "CATCH_UP_SECONDS", 0.01)
            with pytest.raises(HomeError, match=match):
                await repository.execute("hall", Sold(8))

    return refusal


def lisbon_in(folder: Path, **options) -> Node:
    return Node.open(folder / "lisbon.db", replica_id="lisbon", **options)


async def test_a_worker_decides_at_its_home_and_waits_on_a_new_disk(urls, tmp_path, impatient, monkeypatch):
    monkeypatch.setattr(homes, "CATCH_UP_SECONDS", 120)
    async with lisbon_in(tmp_path, listen=ANY_PORT) as lisbon:
        peers = [lisbon.address]
        async with Journal.open(urls[0]) as worker, Node.open(urls[0], replica_id="berlin", peers=peers) as berlin:
            await halls(worker, "berlin").execute("hall", Sold(8))
            await berlin.wait_until_held("all", timeout=120)
            with pytest.raises(HomeError, match="only its home 'lisbon'"):
                await halls(worker, "lisbon").execute("hall", Sold(1))
    async with Journal.open(urls[1]) as worker:
        await impatient(halls(worker, "berlin"), "no node has run")
    async with Node.open(urls[1], replica_id="berlin", peers=peers) as berlin, Journal.open(urls[1]) as worker:
        await impatient(halls(worker, "berlin"), "journal is new")
        async with lisbon_in(tmp_path, listen=ANY_PORT) as lisbon:
            berlin.remove_peer(peers[0])
            berlin.add_peer(lisbon.address)
            with pytest.raises(Rejection):
                await halls(worker, "berlin").execute("hall", Sold(8))


@pytest.mark.parametrize("follower", FOLLOWERS)
async def test_a_worker_of_a_listening_home_on_a_new_disk_repeats_no_effect(urls, tmp_path, follower, monkeypatch):
    monkeypatch.setattr(sites, "FRESH_SECONDS", 3_600)  # the worker cannot rely on its next look at the site
    mails = []
    async with (
        Node.open(urls[0], replica_id="berlin", listen=ANY_PORT) as berlin,
        lisbon_in(tmp_path, peers=[berlin.address]) as lisbon,
    ):
        await sell(lisbon, "sale")  # before the claim, so it also arrives before it
        await lisbon.sync()
        async with follower(berlin.journal, mails, home="berlin").running():
            await until(lambda: mails)
        await lisbon.sync()
    async with Node.open(urls[1], replica_id="berlin", listen=ANY_PORT) as berlin, Journal.open(urls[1]) as worker:
        with pytest.raises(HomeError, match="take_over"), anyio.fail_after(120):  # noqa: PT012 - the run ends it
            async with follower(worker, mails, home="berlin").running():
                await sell(berlin, "new sale")
                await until(lambda: len(mails) == 2)
                async with lisbon_in(tmp_path, peers=[berlin.address]):
                    await anyio.sleep_forever()
    assert len(mails) == 2


@pytest.mark.parametrize("follower", [projection, receptor])
async def test_a_worker_resumes_on_a_new_disk_and_at_another_site(urls, tmp_path, follower, monkeypatch):
    monkeypatch.setattr(homes, "CATCH_UP_SECONDS", 120)
    mails, sales = [], []

    async def take_turn(node: Node, journal: Journal) -> None:
        """Mail the open sales and ten that both sites make at once, and leave one open."""
        mailing = follower(journal, mails, home=node.replica_id, partitions=2)
        if sales:
            await mailing.take_over(resume=True)
        async with mailing.running():
            async with anyio.create_task_group() as tasks:
                for site in [node, lisbon] * 5:
                    sales.append(f"sale {len(sales)}")
                    tasks.start_soon(sell, site, sales[-1])
            await until(lambda: set(sales) <= set(mails))
        sales.append(f"open {len(sales)}")
        await sell(node, sales[-1])

    async with lisbon_in(tmp_path, listen=ANY_PORT) as lisbon:
        for url in urls:
            async with (
                Node.open(url, replica_id="berlin", peers=[lisbon.address]) as berlin,
                Journal.open(url) as worker,
            ):
                await berlin.sync()
                await take_turn(berlin, worker)
                await berlin.wait_until_held("all", timeout=120)
        await take_turn(lisbon, lisbon.journal)
    assert sorted(mails) == sorted(sales[:-1])


@pytest.mark.parametrize("partitions", [1, 3])
async def test_a_worker_reports_without_the_archive_but_resuming_needs_it(tmp_path, caplog, partitions):
    path, old, mails = tmp_path / "berlin.db", tmp_path / "old.db", []
    async with Node.open(path, replica_id="berlin", archive=old) as berlin:

        async def record(writer: str, stream_id: str) -> None:
            stream = berlin.journal.replicated_event_stream(stream_id, Sold, replica_id=writer, follows="journal")
            await stream.persist(Sold(1))

        for writer in ("retired", "retired", "berlin"):  # a stream keeps only its last event
            await record(writer, "old")
        assert (await berlin.journal.archive(older_than=datetime.now(UTC))).events == 2
        mailing = partial(projection, mails=mails, home="berlin", after="now", partitions=partitions)
        async with Journal.open(path) as worker:
            await mailing(worker).catch_up()
            assert not caplog.text
            await record("retired", "old")
            with pytest.raises(HomeError, match="Open the journal with its archive"):
                await mailing(worker).take_over()
            for index in range(partitions):
                name = "mails" if partitions == 1 else f"mails#{index + 1}of{partitions}"
                await worker.snapshots.delete_snapshots(f"calliope:projection:{name}")
            await mailing(berlin.journal).take_over()
            await mailing(worker).catch_up()
    assert mails == ["old"]


async def test_a_damaged_event_does_not_keep_a_follower_from_resuming(tmp_path):
    async with Node.open(path := tmp_path / "berlin.db", replica_id="berlin") as berlin:
        await sell(berlin, "hall-1")
        damaged = await berlin.journal.event_stream("notes", UntypedEvent).persist(UntypedEvent("Noted", "a note"))
        await sell(berlin, "hall-2")
        await projection(berlin.journal, mails := [], home="berlin", prefix="hall-").catch_up()
        await berlin.journal.snapshots.delete_snapshots("calliope:projection:mails")
    execute(path, f"UPDATE event SET payload = x'00' WHERE position = {damaged.position}")
    async with Node.open(path, replica_id="berlin") as berlin:
        with pytest.raises(CorruptRecordError):
            await berlin.journal.records(event_type=UntypedEvent).run_collect()
        await (mailing := projection(berlin.journal, mails, home="berlin", prefix="hall-")).take_over(resume=True)
        await sell(berlin, "hall-3")
        await mailing.catch_up()
    assert mails == ["hall-1", "hall-2", "hall-3"]


async def test_a_worker_does_not_decide_on_a_restored_journal_before_its_node_starts(tmp_path, impatient):
    async with Node.open(tmp_path / "berlin.db", replica_id="berlin") as berlin:
        await sell(berlin, "hall")
    await back_up(tmp_path / "berlin.db", tmp_path / "backup")
    await restore(tmp_path / "backup", tmp_path / "restored.db")
    async with Journal.open(tmp_path / "restored.db") as worker:
        await impatient(halls(worker, "berlin"), "was restored, and its node has not started")
        async with Node.open(tmp_path / "restored.db", replica_id="berlin"):  # no member is there to catch up with
            assert (await halls(worker, "berlin").execute("hall", Sold(1))).state == 8


@pytest.mark.parametrize("change", ["mode", "copied back"])
async def test_a_cut_off_home_waits_only_if_its_files_may_be_an_older_copy(tmp_path, change, impatient):
    (folder := tmp_path / "berlin").mkdir()
    async with lisbon_in(tmp_path, listen=ANY_PORT) as lisbon:
        for copy in ("first", "second"):
            async with Node.open(folder / "berlin.db", replica_id="berlin", peers=[lisbon.address]) as berlin:
                await berlin.sync()
                await sell(berlin, "hall")
            shutil.copytree(folder, tmp_path / copy)
    if change == "mode":
        for file in folder.iterdir():
            file.chmod(file.stat().st_mode)
    else:
        shutil.rmtree(folder)
        shutil.copytree(tmp_path / "first", folder)
    async with Node.open(folder / "berlin.db", replica_id="berlin") as berlin:
        if change == "mode":
            assert (await halls(berlin.journal, "berlin").execute("hall", Sold(8))).state == 0
        else:
            await impatient(halls(berlin.journal, "berlin"), "may have lost data")


async def test_commands_at_the_node_read_no_facts(tmp_path, monkeypatch):
    monkeypatch.setattr(sites, "FRESH_SECONDS", 0)
    async with lisbon_in(tmp_path, listen=ANY_PORT) as lisbon:
        with monkeypatch.context() as patch:
            patch.setattr(sites, "last_restore", None)  # each read of the site calls it
            assert (await halls(lisbon.journal, "lisbon").execute("hall", Sold(1))).state == 9


async def test_a_hub_and_a_reader_can_be_homes(tmp_path):
    async with Hub.open(tmp_path / "hub", listen=ANY_PORT) as hub:
        await hub.registry.add_space("shop")
        secret = await hub.registry.add_device("shop", "kitchen", reader=True)
        options = {"cluster": "shop", "replica_id": "kitchen", "secret": secret, "peers": [hub.address]}
        async with hub.space("shop") as space, Reader.open(tmp_path / "kitchen.db", **options) as kitchen:
            await sell(space.node, "sale")
            async with projection(kitchen.journal, printed := [], home="kitchen").running():
                await until(lambda: printed)
            await kitchen.journal.event_stream("notes", Sold).persist(Sold(1))
    assert printed == ["sale"]


@pytest.mark.parametrize("is_hub_restored", [False, True])
async def test_a_device_on_a_new_disk_needs_only_a_hub_that_has_lost_nothing(
    tmp_path, impatient, monkeypatch, is_hub_restored
):
    monkeypatch.setattr(homes, "CATCH_UP_SECONDS", 60)
    folder = tmp_path / "hub"

    def device(name: str, file: str = "") -> Node:
        options = {"cluster": "shop", "replica_id": name, "secret": secrets[name], "peers": [hub.address]}
        return Node.open(tmp_path / f"{file or name}.db", **options)

    async with Hub.open(folder, listen=ANY_PORT) as hub:
        await hub.registry.add_space("shop")
        secrets = {name: await hub.registry.add_device("shop", name) for name in ("phone", "till")}
        for name in secrets:
            async with device(name) as node:
                await node.sync()
    if is_hub_restored:
        shutil.copytree(folder, tmp_path / "restored")
    async with Hub.open(folder, listen=ANY_PORT) as hub, device("till") as till, device("phone"):
        await halls(till.journal, "till").execute("hall", Sold(8))
        await till.wait_until_held("all")

    folder = tmp_path / "restored" if is_hub_restored else folder
    async with Hub.open(folder, listen=ANY_PORT) as hub, device("till", "new") as till, AsyncExitStack() as stack:
        if is_hub_restored:  # only the phone has the sale
            await till.sync()
            await impatient(halls(till.journal, "till"), "revoke it at the hub")
            await stack.enter_async_context(device("phone"))
        with pytest.raises(Rejection):
            await halls(till.journal, "till").execute("hall", Sold(8))


@pytest.mark.parametrize("dials", [True, False], ids=["dials", "listens"])
async def test_a_worker_at_a_new_site_leaves_out_the_history_and_nothing_later(urls, dials):
    async with Node.open("memory://", replica_id="lisbon", listen=ANY_PORT) as lisbon:
        for number in range(200):
            await sell(lisbon, f"old {number}")
        async with Node.open(urls[0], replica_id="berlin", listen=ANY_PORT):
            pass
        async with Journal.open(urls[0]) as worker:
            mailing = partial(projection, worker, mails := [], home=EVERY_SITE, after="now")
            await mailing().catch_up()
            peers = [lisbon.address] * dials
            async with Node.open(urls[0], replica_id="berlin", listen=ANY_PORT, peers=peers) as berlin:
                lisbon.add_peer(berlin.address)
                await until(lambda: not watch_of(berlin.journal).site.awaits_history)
                lisbon.journal._clock = lambda: 1
                await sell(lisbon, "sale")
                await anyio.sleep(sites.FRESH_SECONDS + 0.5)  # the worker reads the site again
                async with mailing().running():
                    await until(lambda: "sale" in mails)
    assert mails == ["sale"]


async def test_concurrent_events_of_one_writer_have_one_order_in_all_journals(urls):
    """Progress marks rely on this."""
    async with (
        Node.open(urls[0], replica_id="berlin", listen=ANY_PORT) as berlin,
        Node.open("memory://", replica_id="lisbon", peers=[berlin.address]) as lisbon,
    ):
        streams = [berlin.journal.replicated_event_stream(f"hall-{each}", Sold, follows="journal") for each in range(7)]
        async with anyio.create_task_group() as tasks:
            for number in range(300):
                tasks.start_soon(streams[number * 3 % 7].persist, Sold(number))
        await lisbon.sync()
        here, there = [await node.journal.records(event_type=Sold).run_collect() for node in (berlin, lisbon)]
    assert len(here) == 300
    assert [each.data for each in here] == [each.data for each in there]
