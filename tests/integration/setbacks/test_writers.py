"""Repositories, receptors, processes and timers that keep running while the server of their journal goes back."""

import sqlite3
from contextlib import closing
from datetime import UTC, datetime, timedelta

import anyio
import pytest

from calliope.domain import (
    Decider,
    Once,
    Outbox,
    Process,
    ProcessManager,
    Receptor,
    Repository,
    Scheduler,
    Send,
    Timers,
)
from calliope.domain.outbox.relay import Relay
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought, buy

pytestmark = pytest.mark.anyio


def with_item(items, event):
    return (*items, event.item)


def baskets(journal):
    """Return a repository whose events say on which state they were decided."""
    return Repository(journal, Decider((), lambda item, items: Bought("+".join([*items[:1], item])), with_item), Bought)


async def test_no_command_is_decided_on_lost_events_although_the_version_is_the_same(servers):
    async with servers.open() as journal:
        await servers.back_up()
        repository = baskets(journal)
        async with servers.open_copy() as copy:
            for name in ("waiting", "later", "loaded"):
                await baskets(copy).execute(name, "jam")
                await repository.execute(name, "lost")

        async def send_commands():
            for _ in range(5):
                tasks.start_soon(repository.execute, "waiting", "tea")

        async with anyio.create_task_group() as tasks:
            await servers.go_back(send_commands)
        assert (await baskets(journal).load("waiting")).state == ("jam", *["jam+tea"] * 5)
        assert (await repository.execute("later", "tea")).state == ("jam", "jam+tea")
        assert (await repository.load("loaded")).state == ("jam",)


async def test_a_waiting_write_continues_the_stream_as_it_is_now(servers):
    async with servers.open() as journal:
        await servers.back_up()
        async with servers.open_copy() as copy:
            await copy.event_stream("order", Bought).persist([Bought("jam"), Bought("rice")])
        stream = journal.event_stream("order", Bought)
        await stream.persist(Bought("lost"))

        async def write():
            tasks.start_soon(stream.persist, Bought("last"))

        async with anyio.create_task_group() as tasks:
            await servers.go_back(write)
        found = [(record.sequence_number, record.data.item) async for record in stream.records()]
        assert found == [(1, "jam"), (2, "rice"), (3, "last")]


@pytest.mark.parametrize("kind", ["receptor", "process"])
async def test_each_new_event_causes_its_command(servers, kind):
    delivered, is_down = [], anyio.Event()

    async def deliver(to, command, *, command_id):
        delivered.append(command.item)
        if command.item == "lost":
            await is_down.wait()

    async def answer():
        is_down.set()

    async with servers.open() as journal:
        await servers.back_up()
        async with servers.open_copy() as copy:
            await buy(copy, "jam", "rice")
        options = {"events": Bought, "commands": Bought, "deliver": deliver}
        if kind == "receptor":
            follower = Receptor(journal, "stock", lambda record: Send(record.data, "stock"), **options)
        else:
            process = Process((), lambda record: "one", lambda items, event: Send(event, "stock"), with_item)
            follower = ProcessManager(journal, "stock", process, **options)
        async with follower.running():
            await buy(journal, "lost")
            await until(lambda: delivered)
            await servers.go_back(answer)
            await buy(journal, "last")
            await until(lambda: "last" in delivered)
    assert delivered == ["lost", "jam", "rice", "last"]


async def test_a_timer_and_a_job_come_back_if_their_end_is_lost(servers):
    runs = []

    async def work(run):
        runs.append(run)

    async def have_ended():
        return await timers.due("tea") is None and not await jobs.jobs()

    async with servers.open() as journal:
        timers, jobs = Timers(journal, "shop"), Scheduler(journal, "shop", {"work": work})
        await timers.set("tea", after=timedelta(0))
        await jobs.schedule("tea", "work", Once(datetime.now(UTC)))
        await servers.back_up()
        async with timers.running(), jobs.running():
            await until(have_ended)
            await servers.go_back()
            await until(have_ended)
    assert len(runs) == 2


async def test_a_relay_keeps_the_rows_of_a_batch_that_the_journal_has_lost(servers, tmp_path, monkeypatch):
    outbox, store = Outbox(Bought), Relay._store

    async def store_and_lose(*arguments):
        monkeypatch.setattr(Relay, "_store", store)
        await store(*arguments)
        await servers.go_back()

    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        outbox.create_table(connection)
        connection.commit()
        with connection:
            connection.execute("BEGIN")
            outbox.add(connection, "order", Bought("tea"))
    monkeypatch.setattr(Relay, "_store", store_and_lose)
    async with servers.open() as journal:
        await servers.back_up()
        await outbox.relay(journal, tmp_path / "shop.db").catch_up()
        assert await journal.event_stream("order", Bought).query().run_collect() == [Bought("tea")]
