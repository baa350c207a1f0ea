"""A service lives through killed, frozen, cut-off and replaced servers, in random order and without a restart.

The seed chooses the order of the faults, and their victims. Set CALLIOPE_TEST_SEED to try another story.
"""

import asyncio
import logging
import os
import shutil
import time
from asyncio import to_thread
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from random import Random

import pytest

from tests.helpers.folders import temporary_files_in_memory
from tests.helpers.nats import OwnCluster, OwnServer, own_cluster
from tests.helpers.switchboard import Switchboard, switchboard
from tests.helpers.waiting import until
from tests.integration.failover.service import PATIENCE_SECONDS, Service, running_service
from tests.integration.reaching.places import Pair, pair_of_servers, sql, start_standby

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SEED = int(os.environ.get("CALLIOPE_TEST_SEED", "1"))

STREAMS = ("shop", "shop_notes", "shop_log")

Fault = Callable[[], AbstractAsyncContextManager[None]]
"""Makes a server sick during a block, and repairs it afterwards."""


async def live_through(service: Service, faults: list[Fault], random: Random, caplog) -> None:
    """The service must go on while each fault lasts, and after its repair."""
    assert [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING] == []
    for fault in random.sample(faults, len(faults)):
        await asyncio.sleep(random.random())
        began = time.monotonic()
        print(fault.__name__, end=": ")  # the story of a failed test
        async with fault():
            await service.goes_on()
            print(f"went on after {time.monotonic() - began:.0f} s", end=", ")
        await service.goes_on()
        print(f"repaired after {time.monotonic() - began:.0f} s")


def reports_of_losses(caplog) -> list[str]:
    words = ("has lost", "have lost", "lacks acknowledged", "parked", "set aside", "cannot read")
    return [message for message in caplog.messages if any(each in message for each in words)]


class NatsFaults:
    """Each fault hits the leader of one of the journal's streams."""

    def __init__(self, cluster: OwnCluster, random: Random) -> None:
        self._cluster, self._random = cluster, random

    @asynccontextmanager
    async def _victim(self) -> AsyncIterator[OwnServer]:
        yield await to_thread(self._cluster.leader_of, self._random.choice(STREAMS))
        await to_thread(self._cluster.wait_until_led)
        for stream in STREAMS:  # the next fault must leave a majority
            await to_thread(self._cluster.wait_until_current, stream)

    @asynccontextmanager
    async def killed(self) -> AsyncIterator[None]:
        async with self._victim() as server:
            server.kill()
            yield
            await to_thread(server.start)

    @asynccontextmanager
    async def frozen(self) -> AsyncIterator[None]:
        async with self._victim() as server:
            server.pause()
            yield
            server.resume()

    @asynccontextmanager
    async def cut_off(self) -> AsyncIterator[None]:
        async with self._victim() as server:
            self._cluster.cut_off(server)
            yield
            self._cluster.cut_off()

    @asynccontextmanager
    async def replaced(self) -> AsyncIterator[None]:
        async with self._victim() as server:
            server.kill()
            shutil.rmtree(server.data)
            yield
            await to_thread(server.start)


@pytest.mark.soak(seconds=100)
async def test_on_three_nats_servers(tmp_path, caplog):
    random = Random(SEED)
    with temporary_files_in_memory(), own_cluster(may_be_cut=True) as cluster:
        faults = NatsFaults(cluster, random)
        url = f"{cluster.url}/shop?replicas=3&timeout={PATIENCE_SECONDS}"
        async with running_service(url, tmp_path / "view.db") as service:
            await live_through(service, [faults.killed, faults.frozen, faults.cut_off, faults.replaced], random, caplog)
    assert reports_of_losses(caplog) == []


class PostgresFaults:
    """Each fault hits the primary. Clients reach each server through a proxy of its own."""

    def __init__(self, pair: Pair, proxies: list[Switchboard]) -> None:
        self._pair = pair
        self._proxies = dict(zip((pair.primary.folder, pair.standby.folder), proxies, strict=True))

    async def make_synchronous(self) -> None:
        url = self._pair.primary.url
        await until(lambda: sql(url, "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"))
        for statement in ("ALTER SYSTEM SET synchronous_standby_names TO '*'", "SELECT pg_reload_conf()"):
            await to_thread(sql, url, statement)
        await until(lambda: sql(url, "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"))
        await asyncio.sleep(1)  # sessions learn of the setting a moment later
        [(end,)] = sql(url, "SELECT pg_current_wal_flush_lsn()")
        await until(lambda: sql(url, f"SELECT 1 FROM pg_stat_replication WHERE flush_lsn >= '{end}'"))

    async def _promote(self) -> None:
        await to_thread(sql, self._pair.standby.url, "SELECT pg_promote()")

    async def _rebuild_old_primary(self) -> None:
        pair = self._pair
        pair.primary, pair.standby = pair.standby, pair.primary
        await to_thread(start_standby, pair.standby, pair.primary)
        await self.make_synchronous()

    @asynccontextmanager
    async def killed_and_restarted(self) -> AsyncIterator[None]:
        await to_thread(self._pair.primary.kill)
        await to_thread(self._pair.primary.start)
        yield

    @asynccontextmanager
    async def frozen_for_a_while(self) -> AsyncIterator[None]:
        with self._pair.primary.hanging():
            await asyncio.sleep(7)  # long enough for the question whether it was replaced
        yield

    @asynccontextmanager
    async def frozen_and_replaced(self) -> AsyncIterator[None]:
        old = self._pair.primary
        proxy = self._proxies[old.folder]
        with old.hanging():
            await self._promote()
            yield
            proxy.is_held = True  # an operator fences the old primary before it wakes up
        await self._retire(proxy)

    @asynccontextmanager
    async def cut_off_and_replaced(self) -> AsyncIterator[None]:
        proxy = self._proxies[self._pair.primary.folder]
        proxy.is_held = True
        await self._promote()
        yield
        await self._retire(proxy)

    async def _retire(self, proxy: Switchboard) -> None:
        await to_thread(self._pair.primary.stop)
        proxy.is_held = False
        await self._rebuild_old_primary()


@pytest.mark.soak(seconds=80)
async def test_on_postgres_with_a_standby(caplog):
    with (
        temporary_files_in_memory(),
        pair_of_servers() as pair,
        switchboard(f"{pair.primary.folder}/.s.PGSQL.5432") as first,
        switchboard(f"{pair.standby.folder}/.s.PGSQL.5432") as second,
    ):
        faults = PostgresFaults(pair, [first, second])
        await faults.make_synchronous()
        url = f"postgresql://postgres@{first.address},{second.address}/postgres"
        story = [
            faults.killed_and_restarted,
            faults.frozen_for_a_while,
            faults.frozen_and_replaced,
            faults.cut_off_and_replaced,
        ]
        async with running_service(url, url) as service:
            await live_through(service, story, Random(SEED), caplog)
    assert reports_of_losses(caplog) == []
