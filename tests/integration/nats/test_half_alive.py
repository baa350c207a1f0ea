"""Servers that are frozen, cut off or behind: only a leader is believed, and a healthy server is found."""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from calliope import Journal, StorageError
from tests.helpers.nats import OwnCluster, OwnServer, new_journal, own_cluster, own_server, url_of_journal
from tests.helpers.ports import reserved_port
from tests.helpers.switchboard import switchboard
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought
from tests.integration.nats.server_requests import PATIENCE_SECONDS, asked

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

STREAMS = ("orders", "orders_notes", "orders_log")


def warnings_in(caplog) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


async def let_lead(cluster: OwnCluster, server: OwnServer) -> None:
    for stream in STREAMS:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while await asyncio.to_thread(cluster.leader_of, stream) is not server:
                await asyncio.to_thread(cluster.wait_until_current, stream)
                wish = {"placement": {"preferred": server.name}}
                await asked(f"{server.url}/", f"$JS.API.STREAM.LEADER.STEPDOWN.{stream}", wish)
                await asyncio.sleep(0.5)


@asynccontextmanager
async def following(journal: Journal) -> AsyncIterator[list[Bought]]:
    """Provide what a live query yields. The block must persist `Bought("last")`."""
    seen = []

    async def follow() -> None:
        async for event in journal.event_stream("a", Bought).live_query():
            seen.append(event)
            if event == Bought("last"):
                return

    async with asyncio.timeout(2 * PATIENCE_SECONDS), asyncio.TaskGroup() as tasks:
        tasks.create_task(follow())
        yield seen


@pytest.mark.soak(seconds=40)
@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_a_server_that_is_behind_is_not_taken_for_lost_events_and_is_left(role, caplog):
    with own_cluster(may_be_cut=True) as cluster, switchboard(cluster.servers[1].address) as balancer:
        behind, healthy, _ = cluster.servers
        url = f"nats://{balancer.address}/orders?replicas=3&timeout={PATIENCE_SECONDS}"
        async with Journal.open(url) as journal, following(journal) as seen:
            stream = journal.event_stream("a", Bought)
            await stream.persist(Bought("first"))
            await let_lead(cluster, behind if role == "leader" else healthy)
            cluster.cut_off(behind)
            await stream.persist(Bought("second"))
            await until(lambda: len(seen) >= 2)

            accepted, balancer.target = balancer.accepted, behind.address
            balancer.drop_connections()
            await until(lambda: balancer.accepted != accepted)
            await asyncio.sleep(0.5)
            balancer.target = healthy.address  # only for a program that connects again by itself
            await stream.persist(Bought("last"))
    assert seen == [Bought("first"), Bought("second"), Bought("last")]
    assert warnings_in(caplog) == []


@pytest.mark.soak(seconds=30)
async def test_a_copy_that_was_added_later_does_not_decide_where_a_stream_ends(caplog):
    with own_cluster(may_be_cut=True) as cluster:
        behind, healthy, _ = cluster.servers
        url, own_url = (url_of_journal(each.url, "orders", timeout=PATIENCE_SECONDS) for each in (healthy, behind))
        async with Journal.open(url) as writer, Journal.open(own_url) as reader:
            await writer.event_stream("a", Bought).persist(Bought("first"))
            assert warnings_in(caplog) == []
            async with Journal.open(f"{url}&replicas=3"):
                pass
            assert [line.rpartition("run: ")[2] for line in warnings_in(caplog)] == [
                f"nats stream edit {stream} --replicas=3" for stream in STREAMS
            ]

            for stream in STREAMS:
                config = (await asked(url, f"$JS.API.STREAM.INFO.{stream}", {}))["config"]
                await asked(url, f"$JS.API.STREAM.UPDATE.{stream}", config | {"num_replicas": 3})
                await asyncio.to_thread(cluster.wait_until_current, stream)
            await let_lead(cluster, healthy)
            await asyncio.sleep(5)  # a new copy begins to answer direct gets
            cluster.cut_off(behind)
            await writer.event_stream("a", Bought).persist(Bought("second"))
            asyncio.get_running_loop().call_later(2, cluster.cut_off)
            stream = reader.event_stream("a", Bought)
            version, events = await asyncio.gather(stream.version(), stream.query().run_collect())
            assert (version, events) == (2, [Bought("first"), Bought("second")])


@pytest.mark.parametrize("sickness", ["hangs", "is down", "has no JetStream"])
async def test_opening_tries_each_server(running, sickness, monkeypatch):
    # The last server of the list is tried first.
    monkeypatch.setattr("calliope.stores.nats.client.servers.deque", lambda urls: deque(sorted(urls, key=is_sick)))
    with own_server(jetstream=None) as sick:

        def is_sick(server: str) -> bool:
            return server.endswith(sick.address)

        if sickness == "hangs":
            sick.pause()
        elif sickness == "is down":
            sick.kill()
        async with Journal.open(f"nats://{sick.address},{running.address}/{new_journal()}") as journal:
            await journal.event_stream("a", Bought).persist(Bought("tea"))


async def test_a_server_that_is_down_does_not_hide_a_wrong_password():
    with own_server(users={"ada": "secret"}) as server, reserved_port() as port:
        with pytest.raises(StorageError, match="Authorization Violation") as refused:
            await Journal.open(f"nats://ada:guess@{server.address},127.0.0.1:{port}/orders").__aenter__()
        assert str(port) in str(refused.value).partition("nothing was written")[2]
