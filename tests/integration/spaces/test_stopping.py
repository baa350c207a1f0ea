"""A hub ends when its spaces have closed, whatever its devices do meanwhile."""

import asyncio
import gc
import logging
import sqlite3
from contextlib import AsyncExitStack, asynccontextmanager

import aiohttp
import anyio
import pytest
from aiohttp import web

from replication import QuorumTimeoutError
from replication.spaces import Hub, Registry, open_spaces, reception, serving
from replication.spaces.tables import Tables
from tests.helpers.insides import open_spaces_of
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in, items_at

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

TOO_LONG = 2 * PATIENCE


@pytest.fixture(autouse=True)
def _patient_port(monkeypatch, caplog):
    """Let no time limit end a connection, so that a stop which waits for one fails. No stop logs a warning."""
    monkeypatch.setattr(serving, "ENDING_SECONDS", TOO_LONG)
    monkeypatch.setattr(reception, "HOLDING_SECONDS", TOO_LONG)
    monkeypatch.setattr(reception, "_PATIENCE", reception.Patience(greeting=TOO_LONG))
    yield
    assert [each.getMessage() for each in caplog.get_records("call") if each.levelno >= logging.WARNING] == []


class SlowApplication:
    """An application that ends only when the test lets it."""

    def __init__(self) -> None:
        self.is_ending, self.may_end = asyncio.Event(), asyncio.Event()

    @asynccontextmanager
    async def running(self, _space):
        yield
        self.is_ending.set()
        await self.may_end.wait()


@asynccontextmanager
async def stoppable(hub: Hub):
    """Open a hub. The block receives a function that begins its stop; the end of the block waits for that stop."""
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        await stack.enter_async_context(hub)
        yield lambda: tasks.create_task(stack.aclose())


async def has_ended(stop: asyncio.Task) -> bool:
    return bool((await asyncio.wait([stop], timeout=PATIENCE))[0])


def connections_of(hub: Hub) -> set[object]:
    return hub._routes._reception._serving


async def test_a_stop_does_not_wait_for_a_device_that_dials_again_and_keeps_its_write_and_its_log(tmp_path):
    application = SlowApplication()
    async with stoppable(hub := hub_in(tmp_path, running=application.running)) as stop:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret) as ana:
            await add(ana, "milk", replicas=2)
            [space] = open_spaces_of(hub)
            log, [first] = space.node.written_log, connections_of(hub)
            stopping = stop()
            await until(lambda: connections_of(hub) - {first})
            application.may_end.set()
            assert await has_ended(stopping)
    async with hub_in(tmp_path) as hub, hub.space("acme") as acme:
        assert acme.node.written_log == log
        assert await items_at(hub, "acme") == {"milk"}


async def test_a_stop_does_not_wait_for_a_device_that_has_not_greeted(tmp_path):
    async with (
        stoppable(hub := hub_in(tmp_path)) as stop,
        aiohttp.ClientSession() as session,
        session.ws_connect(f"ws://{hub.address}"),
    ):
        assert await has_ended(stop())


async def test_the_server_of_an_application_does_not_wait_for_such_a_device_either(tmp_path):
    async with hub_in(tmp_path, listen=None) as hub:
        runner = web.AppRunner(hub.application(), shutdown_timeout=TOO_LONG)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        async with aiohttp.ClientSession() as session, session.ws_connect(f"ws://127.0.0.1:{runner.addresses[0][1]}"):
            assert await has_ended(asyncio.create_task(runner.cleanup()))


@pytest.mark.parametrize("awake_max", [64, 0], ids=["few spaces", "many spaces"])
async def test_a_slow_stop_answers_its_probe_and_tells_a_device_why(tmp_path, monkeypatch, awake_max):
    monkeypatch.setattr(reception, "HOLDING_SECONDS", 0.05)
    monkeypatch.setattr(open_spaces, "AWAKE_MAX", awake_max)
    application = SlowApplication()
    async with stoppable(hub := hub_in(tmp_path, running=application.running)) as stop:
        [secret] = await admitted(hub, "acme", "ana")
        await items_at(hub, "acme")
        stop()
        try:
            await application.is_ending.wait()
            async with aiohttp.ClientSession() as session, session.get(f"http://{hub.address}/ready") as answer:
                assert answer.status == 503
            async with device(hub, "acme", "ana", secret) as ana:
                with pytest.raises(QuorumTimeoutError, match="the hub stops"), anyio.fail_after(PATIENCE):
                    await ana.sync()
                assert ana._links.change_count == 0  # it was refused within the handshake
        finally:
            application.may_end.set()


async def test_a_deadline_ends_a_stop_while_an_application_hangs_and_a_device_waits(tmp_path):
    application, deadline, must_stop = SlowApplication(), anyio.CancelScope(), asyncio.Event()
    hub = hub_in(tmp_path, running=application.running)

    async def serve() -> None:
        with deadline:
            async with hub:
                await must_stop.wait()

    served = asyncio.create_task(serve())
    try:
        await until(lambda: hub.address)
        [secret] = await admitted(hub, "acme", "ana")
        await items_at(hub, "acme")
        must_stop.set()
        await application.is_ending.wait()
        async with device(hub, "acme", "ana", secret):
            await until(lambda: connections_of(hub))
            deadline.cancel()
            assert await has_ended(served)
    finally:
        must_stop.set()
        application.may_end.set()
        await served


async def test_closing_spaces_share_commits_of_the_registry_and_the_process_stays_as_it_was(tmp_path, monkeypatch):
    names, commits, transaction = [f"shop-{number}" for number in range(6)], [], Tables.transaction

    async def slow_commit(tables: Tables, change):
        if not commits:  # the first commit lasts until all spaces wait for one
            await until(lambda: tables._changes.waiting_count == len(names), seconds=PATIENCE)
        commits.append(change)
        return await transaction(tables, change)

    async with hub_in(tmp_path) as hub:
        for name in names:
            await admitted(hub, name)
            await items_at(hub, name)
        monkeypatch.setattr(Tables, "transaction", slow_commit)
        monkeypatch.setattr(gc, "freeze", lambda: pytest.fail("the process is the application's"))
    assert len([each for each in commits if each.__name__ != "write"]) <= 2  # "write" stores the sightings
    async with Registry.open(tmp_path / "hub") as registry:
        assert await registry.tables.rows("SELECT due FROM spaces") == [(None,)] * len(names)
        assert await registry.tables.rows("SELECT count(*) FROM digests") == [(len(names),)]


async def test_a_change_that_fails_in_a_shared_commit_fails_alone(tmp_path):
    def change(number: int):
        def run(connection: sqlite3.Connection) -> None:
            connection.execute("INSERT INTO numbers VALUES (?)", (number,))
            if number == 2:
                raise ValueError(number)

        return run

    async with Registry.open(tmp_path) as registry:
        tables = registry.tables
        await tables.rows("CREATE TABLE numbers (number)")
        calls = (tables.shared_transaction(change(number)) for number in range(4))
        results = await asyncio.gather(*calls, return_exceptions=True)
        assert [type(each) for each in results] == [type(None), type(None), ValueError, type(None)]
        assert sorted(await tables.rows("SELECT * FROM numbers")) == [(0,), (1,), (3,)]
