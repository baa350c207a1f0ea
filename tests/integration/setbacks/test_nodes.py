"""Nodes, and other writers of replicated streams, that keep running while the server of their journal goes back."""

import asyncio
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from calliope import CorruptJournalError, Journal, StorageError
from calliope.stores.nats.replica import lease
from calliope.stores.postgres import store as postgres_store
from crdts import GCounter
from examples.demo.postgres_server import postgres_programs
from replication import Node
from tests.helpers import nats, postgres
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought
from tests.integration.setbacks.conftest import stop

pytestmark = pytest.mark.anyio

RESTART = "has lost its last commits.*Restart the node"


@pytest.fixture(autouse=True)
def quick_leases(monkeypatch):
    monkeypatch.setattr(lease, "LOST_SECONDS", 0.1)
    monkeypatch.setattr(postgres_store, "LOOK_SECONDS", 0.1)


@pytest.fixture
async def oslo():
    async with Node.open("memory://", replica_id="oslo", listen="127.0.0.1:0") as node:
        yield node


def url_of(server):
    return nats.url_of_journal(server.url, "shop") if isinstance(server, nats.OwnServer) else server.url


@asynccontextmanager
async def berlin(url, peer):
    with anyio.fail_after(120):
        async with Node.open(url, replica_id="berlin", peers=[peer.address]) as node:
            yield node


async def buy(journal, *items):
    for item in items:
        await journal.replicated_event_stream("order", Bought, replica_id="berlin", follows="observed").persist(
            Bought(item)
        )


async def items_in(journal):
    return sorted([record.data.item async for record in journal.records(types=Bought, event_type=Bought)])


async def count_visit(node):
    await node.replicator.update("visits", GCounter, lambda counter: counter.increment(), replicas=2, timeout=60)


async def check_equal(node, peer, items, visits=0):
    await node.sync(60)
    for each in (node, peer):
        assert await items_in(each.journal) == sorted(items)
        assert (await each.replicator.get("visits", GCounter)).value == visits
        assert not each.forks


async def test_a_node_that_lost_only_operations_stops_although_a_worker_has_made_the_log_longer(servers, oslo):
    async def run():
        async with berlin(url_of(servers.main), oslo) as node:
            await count_visit(node)
            await servers.back_up()
            async with servers.open_copy() as copy:
                await buy(copy, *"abcde")
            await count_visit(node)
            await servers.go_back()
            await anyio.sleep_forever()

    with pytest.raises(CorruptJournalError, match=RESTART):
        await run()
    async with berlin(url_of(servers.main), oslo) as node:
        await count_visit(node)
        await check_equal(node, oslo, "abcde", visits=3)


async def test_the_store_of_a_node_that_lost_only_a_fact_refuses_for_good(servers):
    async with servers.open() as journal, journal.store.held() as watch:
        store = journal.store
        await buy(journal, "tea")
        await servers.back_up()
        async with servers.open_copy() as copy:
            await buy(copy, "jam")
        await store.remember("lost", b"1")
        await servers.go_back()
        async with servers.open() as worker:
            for call in (
                lambda: store.load_state("visits"),
                lambda: buy(journal, "refused"),
                lambda: store.read_log(have=store.vector, after=0, bytes_max=1),
                watch,
            ):
                with anyio.fail_after(120), pytest.raises(CorruptJournalError, match=RESTART):
                    await call()
                await buy(worker, "rice")
            assert await items_in(worker) == ["jam", *["rice"] * 4, "tea"]


@pytest.mark.parametrize("is_refilled", [False, True])
async def test_a_worker_goes_on_and_reuses_no_number(servers, oslo, is_refilled):
    async with servers.open() as worker:
        async with berlin(url_of(servers.main), oslo):
            await buy(worker, "tea")
        await servers.back_up()
        async with berlin(url_of(servers.main), oslo) as node:
            await buy(worker, *"abcdefgh")
            await node.sync(60)
        async with berlin(url_of(servers.spare), oslo) if is_refilled else servers.open_copy() as other:
            if is_refilled:
                await other.sync(60)
            await buy(other.journal if is_refilled else other, "jam")
        await servers.go_back()
        await buy(worker, "rice", "salt")
        async with berlin(url_of(servers.main), oslo) as node:
            await check_equal(node, oslo, [*"abcdefgh", "tea", "jam", "rice", "salt"])
            await until(lambda: worker.store.vector == node.journal.store.vector)
            assert worker.store.log_tail.position == node.journal.store.log_tail.position


async def test_a_failover_that_loses_nothing_stops_no_node(oslo):
    with postgres.own_server() as server:
        async with berlin(server.url, oslo) as node, Journal.open(server.url) as worker:
            await buy(worker, "tea")
            await count_visit(node)
            await anyio.to_thread.run_sync(stop, server)
            await anyio.to_thread.run_sync(lambda: server.start(as_standby=True))
            await anyio.to_thread.run_sync(server._run, "pg_ctl", "promote")
            await buy(worker, "jam")
            await buy(node.journal, "rice")
            await count_visit(node)
            await check_equal(node, oslo, ["tea", "jam", "rice"], visits=2)


async def test_an_idle_node_stops_after_a_restore_that_ends_no_connection(postgres_url, oslo, tmp_path):
    schema, dump = postgres.new_schema(), tmp_path / "dump"
    url = postgres.url_of_schema(postgres_url, schema)

    def call(program, *arguments):  # blocks the node, whose transactions could deadlock with a restore
        path = (postgres_programs() or Path()) / program
        subprocess.run([path, f"--dbname={postgres_url}", *arguments], check=True)

    async def run():
        async with berlin(url, oslo) as node:
            call("pg_dump", "--format=custom", f"--schema={schema}", f"--file={dump}")
            await count_visit(node)
            await node.sync(60)
            call("pg_restore", "--clean", "--single-transaction", dump)
            await anyio.sleep_forever()

    with pytest.raises(CorruptJournalError, match=RESTART):
        await run()
    async with berlin(url, oslo) as node:
        await check_equal(node, oslo, [], visits=1)


@pytest.mark.parametrize("servers", [nats], indirect=True, ids=["nats"])
@pytest.mark.parametrize(("part", "step"), [("_commits", "publish"), ("_redo", "carry_out")])
async def test_a_write_under_way_puts_nothing_of_lost_commits_into_the_journal(servers, oslo, monkeypatch, part, step):
    async with servers.open() as worker:
        await buy(worker, "tea")
        await servers.back_up()
        async with servers.open_copy() as copy:
            await copy.replicated_event_stream("other", Bought, replica_id="berlin", follows="observed").persist(
                Bought("jam")
            )
        owner, loop = getattr(worker.store._log_writer, part), asyncio.get_running_loop()
        take_step = getattr(owner, step)

        async def go_back_first(*arguments):
            if step == "carry_out" and not arguments[1]:  # it completes an earlier commit; a write passes its versions
                return await take_step(*arguments)
            monkeypatch.setattr(owner, step, take_step)
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(servers.go_back(), loop))
            return await take_step(*arguments)

        if step == "publish":
            await buy(worker, "lost")
        monkeypatch.setattr(owner, step, go_back_first)
        if step == "carry_out":
            with pytest.raises(StorageError, match="lost the request"):
                await buy(worker, "lost")
        await buy(worker, "rice")
    async with berlin(url_of(servers.main), oslo) as node:
        await check_equal(node, oslo, ["tea", "jam", "rice"])
