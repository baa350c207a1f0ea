"""Three servers with three copies: divided messages and known versions survive changes of the leaders."""

import asyncio

import anyio
import pytest

from calliope import Journal
from calliope.stores.nats.replica import parts
from tests.helpers.nats import own_cluster
from tests.integration.nats.growing import GROWING, LIMIT, Sold, content, sales
from tests.integration.nats.server_requests import PATIENCE_SECONDS

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio"), pytest.mark.soak]


async def test_all_that_is_divided_stays_whole_when_the_leader_dies_between_two_parts(monkeypatch):
    store_part = parts._store_part
    with own_cluster(account_bytes=LIMIT) as cluster:
        url, killed = f"{cluster.url}/shop?replicas=3&timeout={PATIENCE_SECONDS}", []

        async def then_kill(*arguments):
            monkeypatch.undo()
            stored = await store_part(*arguments)
            killed.append(await asyncio.to_thread(cluster.kill_leader_of, "shop_notes"))
            return stored

        async with Journal.open(url) as journal:
            checks = [await grow(journal) for grow in GROWING]
            monkeypatch.setattr(parts, "_store_part", then_kill)
            await journal.store.remember("interrupted", content(5 * LIMIT))
            assert len(killed) == 1
            for check in checks:
                await check(journal)
            assert (await journal.store.remembered())["interrupted"] == content(5 * LIMIT)
            await journal.store.remember("interrupted", content(2 * LIMIT))
        await anyio.to_thread.run_sync(killed[0].start)
        async with Journal.open(url) as journal:
            for check in checks:
                await check(journal)
            assert (await journal.store.remembered())["interrupted"] == content(2 * LIMIT)


async def test_processes_that_write_at_once_follow_each_other_while_the_leader_dies():
    """Each event follows the journal, so its version counts exactly the events up to itself."""
    with own_cluster(account_bytes=LIMIT) as cluster:
        url = f"{cluster.url}/shop?replicas=3&timeout={PATIENCE_SECONDS}"

        async def work(journal: Journal, worker: int) -> None:
            for number in range(30):
                if (worker, number) == (0, 15):
                    await anyio.to_thread.run_sync(cluster.kill_leader_of, "shop_log")
                till = sales(journal, f"{worker}-{number % 20}".ljust(100, "x"), "journal")
                reply = await till.persist(Sold(), event_id=f"{worker}-{number}")
                assert sum(reply.version.values()) == reply.sequence_number
                await sales(journal, f"web-{worker}", stream_id="visits").persist(Sold())
                await journal.store.remember(f"of-{worker}", content(LIMIT + number))

        async with Journal.open(url) as one, Journal.open(url) as other, asyncio.TaskGroup() as workers:
            workers.create_task(work(one, 0))
            workers.create_task(work(other, 1))
        async with Journal.open(url) as journal:
            assert len(await sales(journal, "reader").query().run_collect()) == 60
            assert await journal.store.remembered() == {f"of-{worker}": content(LIMIT + 29) for worker in (0, 1)}
