"""Relays with real servers, a pooler, and processes that are killed."""

import asyncio
import shutil
import sys
from contextlib import ExitStack
from functools import partial

import anyio
import psycopg
import pytest

from calliope import Journal
from calliope.domain import Outbox, OutboxError
from calliope.domain.reacting.leader_election import Turn
from replication import Node
from tests.helpers import nats, postgres
from tests.helpers.outboxes import Placed, Shop, numbers
from tests.helpers.pgbouncer import pgbouncer
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

STREAMS = [f"order-{number}" for number in range(4)]


def created(url, table):
    outbox = Outbox(Placed, table=table)
    with psycopg.connect(url) as connection:
        outbox.create_table(connection)
    return outbox


def rows(url, table):
    with psycopg.connect(url) as connection:
        return connection.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


@pytest.mark.parametrize("store", ["postgres", "nats"])
async def test_a_row_that_commits_after_a_higher_id_is_moved_through_a_pooler(postgres_url, table, store):
    with ExitStack() as stack:
        url = stack.enter_context(pgbouncer(postgres_url))
        if store == "nats":
            place = nats.url_of_journal(stack.enter_context(nats.server()), nats.new_journal())
        else:
            place = postgres.url_of_schema(postgres_url, postgres.new_schema())
        outbox = created(url, table)
        early, late = [stack.enter_context(psycopg.connect(url, prepare_threshold=None)) for _ in range(2)]
        async with Journal.open(place) as journal, outbox.relay(journal, url, poll_seconds=0.02).running():
            outbox.add(early, "order", Placed(0))
            for number in range(1, 8):  # psycopg would prepare a statement at its fifth use
                outbox.add(late, "order", Placed(number))
                late.commit()
                await until(lambda: not rows(url, table))
            early.commit()
            await until(lambda: not rows(url, table))
            assert await numbers(journal, "order") == [*range(1, 8), 0]


@pytest.mark.parametrize("is_deleted", [True, False])
async def test_a_relay_that_stalls_in_its_append_to_nats_reports_a_repeated_row(
    tmp_path, monkeypatch, caplog, is_deleted
):
    async def has_turn(turn, *_):
        await turn.watch()  # it joins the queue, but does not wait for the other relay
        return True

    async def stall(request):
        monkeypatch.setattr(journal.store, "append", append)
        await shop.relay(journal).catch_up()
        if is_deleted:
            await journal.delete_stream("order")
        return await append(request)

    monkeypatch.setattr(Turn, "come", has_turn)
    shop = Shop(tmp_path / "shop.db")
    (event_id,) = shop.add("order", 1)
    with nats.server() as server:
        async with Journal.open(nats.url_of_journal(server, nats.new_journal())) as journal:
            append = journal.store.append
            monkeypatch.setattr(journal.store, "append", stall)
            await shop.relay(journal).catch_up()
            assert await numbers(journal, "order") == [1]
    assert (f"may have stored event {event_id!r} in stream 'order' again" in caplog.text) == is_deleted


@pytest.mark.parametrize("store", ["postgres", "nats"])
async def test_after_a_restore_only_rows_whose_streams_lost_events_are_parked(postgres_url, tmp_path, store):
    shop = Shop(tmp_path / "shop.db", strict_order=False)
    with ExitStack() as stack:
        if store == "nats":
            place = nats.url_of_journal(stack.enter_context(nats.server()), nats.new_journal())
        else:
            place = postgres.url_of_schema(postgres_url, postgres.new_schema())
        async with Journal.open(place) as journal:
            for stream_id in ("cut", "deleted", "kept"):
                shop.add(stream_id, 1)
            backup = shutil.copy(shop.path, tmp_path / "backup.db")
            shop.add("cut", 2)
            await shop.relay(journal).catch_up()
            await journal.delete_events(stream_id="cut")
            await journal.delete_stream("deleted")
            shutil.copy(backup, shop.path)
            shop.add("new", 3)
            with pytest.raises(OutboxError, match="may have stored this row before"):
                await shop.relay(journal).catch_up()
            assert [each.stream_id for each in await shop.relay(journal).parked()] == ["cut", "deleted"]
            assert [await numbers(journal, each) for each in ("deleted", "kept", "new")] == [[], [1], [3]]


async def test_a_relay_continues_after_its_connection_was_cut(postgres_url, table):
    outbox = created(postgres_url, table)
    name = table.partition(".")[0]
    url = f"{postgres_url}{'&' if '?' in postgres_url else '?'}application_name={name}"
    cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = %s"
    async with Journal.open("memory://") as journal, outbox.relay(journal, url, poll_seconds=0.02).running():
        with psycopg.connect(postgres_url, autocommit=True) as connection:
            await until(lambda: connection.execute(cut, [name]).fetchall())
            with connection.transaction():
                outbox.add(connection, "order", Placed(1))
        await until(partial(numbers, journal, "order"))


async def test_the_journal_of_a_node_gets_the_rows(tmp_path):
    shop = Shop(tmp_path / "shop.db")
    shop.add("order", 1, 2)
    async with Node.open(tmp_path / "node.db", replica_id="berlin") as node:
        await shop.relay(node.journal).catch_up()
        assert await numbers(node.journal, "order") == [1, 2]


async def relay(path: str, url: str, table: str) -> None:
    async with Journal.open(path) as journal:
        await Outbox(Placed, table=table).relay(journal, url, poll_seconds=0.02).run()


@pytest.mark.soak
async def test_relays_that_are_killed_store_each_row_once_and_in_order(postgres_url, table, tmp_path):
    outbox, path, count = created(postgres_url, table), tmp_path / "journal.db", 0
    start = partial(anyio.open_process, [sys.executable, "-m", __spec__.name, path, postgres_url, table], stderr=None)

    async def has_passed(position):
        return await journal.head() > position

    async with Journal.open(path) as journal:
        workers = [await start(), await start()]
        try:
            for _ in range(4):
                with psycopg.connect(postgres_url) as connection:
                    for number in range(count, count + 60):
                        for stream_id in STREAMS:
                            outbox.add(connection, stream_id, Placed(number))
                await until(partial(has_passed, count * len(STREAMS)))
                count += 60
                assert workers[0].returncode is None
                workers[0].kill()
                await workers[0].aclose()
                workers = [workers[1], await start()]
            await until(lambda: not rows(postgres_url, table))
        finally:
            for worker in workers:
                worker.kill()
                await worker.aclose()
        assert [await numbers(journal, each) for each in STREAMS] == [list(range(count))] * len(STREAMS)


if __name__ == "__main__":
    asyncio.run(relay(*sys.argv[1:]))
