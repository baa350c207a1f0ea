"""The calls of one event loop share a link, and each still ends by itself."""

import asyncio
import socket
import threading
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import anyio
import psutil
import pytest
from anyio.from_thread import start_blocking_portal

from calliope import Journal
from crdts import GCounter, LWWRegister
from replication import QuorumTimeoutError, Replicator
from replication.asgi import caller
from replication.asgi.channel import connected
from replication.asgi.connecting import CutOffError, NotServedError
from replication.asgi.lines import keeping_link
from tests.helpers.waiting import until
from tests.integration.web.shared_workers import folder as folder
from tests.integration.web.shared_workers import shared as shared
from tests.integration.web.shared_workers import worker_in

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@dataclass
class Sale:
    cents: int


async def test_the_node_cancels_a_deletion_whose_caller_has_left(shared, monkeypatch):
    has_begun, has_ended = anyio.Event(), anyio.Event()

    async def waiting_for_peers(*_, **__):
        has_begun.set()
        try:
            await anyio.sleep_forever()
        finally:
            has_ended.set()

    monkeypatch.setattr(Replicator, "delete", waiting_for_peers)
    deletion = asyncio.create_task(shared.replicator.delete("cart"))
    await has_begun.wait()
    deletion.cancel()
    await until(has_ended.is_set)


async def test_waits_keep_their_timeout_while_the_nodes_worker_stands_still(folder, monkeypatch):
    monkeypatch.setattr(caller, "ANSWER_SECONDS", 0.01)
    is_frozen, may_go_on, worker = threading.Event(), threading.Event(), worker_in(folder)
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(worker_in(folder).running()):
        async with worker.running(), Journal.open(folder / "shop.db") as journal:
            sales = journal.replicated_event_stream("sales", Sale, follows="journal")
            portal.start_task_soon(lambda: (is_frozen.set(), may_go_on.wait(60)))
            try:
                await until(is_frozen.is_set)
                for wait in (
                    worker.sync,
                    worker.records.sync,
                    partial(worker.replicator.find, "cart", "majority"),
                    partial(worker.wait_until_held, "all"),
                    partial(sales.persist, Sale(1), replicas="majority"),
                ):
                    with pytest.raises(QuorumTimeoutError, match="has not answered"):
                        await wait(timeout=0.01)
            finally:
                may_go_on.set()
            assert len(await sales.query().run_collect()) == 1
            assert await worker.replicator.find("cart") is None  # late answers do not reach later calls


async def test_an_update_waits_for_the_function_of_another_worker_beyond_its_timeout(shared, monkeypatch):
    monkeypatch.setattr(caller, "ANSWER_SECONDS", 0)
    is_running, may_return = threading.Event(), threading.Event()

    def slow(visits):
        is_running.set()
        may_return.wait(60)
        visits.increment()

    update = partial(shared.replicator.update, "visits", GCounter)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(anyio.to_thread.run_sync, anyio.run, update, slow)
        await until(is_running.is_set)
        asyncio.get_running_loop().call_later(0.05, may_return.set)
        await update(GCounter.increment, timeout=0.001)
    assert (await shared.replicator.get("visits", GCounter)).value == 2


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
async def test_another_event_loop_closes_its_link_after_its_last_call(shared, backend):
    visit = partial(shared.replicator.update, "visits", GCounter, GCounter.increment)

    def sockets():
        return {each.fd for each in psutil.Process().net_connections("unix")}

    await visit()
    before = sockets()
    for _ in range(3):
        await anyio.to_thread.run_sync(partial(anyio.run, visit, backend=backend))
    await until(lambda: sockets() <= before)
    assert (await shared.replicator.get("visits", GCounter)).value == 4


async def test_a_feed_that_is_left_with_break_ends_on_the_node(shared):
    await shared.replicator.update("note", LWWRegister, lambda note: note.assign("a"))
    before = asyncio.all_tasks()
    for _ in range(5):
        async for _ in shared.replicator.updates("note"):
            break
    await until(lambda: len(asyncio.all_tasks()) <= len(before))


async def test_an_unread_feed_holds_up_no_call_and_then_yields_the_newest_value(shared):
    keys = shared.replicator
    async with aclosing(aiter(keys.updates("note", end_of_present=True))) as unread:
        await anext(unread)
        for letter in "abc":
            await keys.update("note", LWWRegister, lambda note, letter=letter: note.assign(letter * 300_000))
        assert (await anext(unread)).value.value == "c" * 300_000


async def test_a_broken_link_is_not_handed_out_again():
    with TemporaryDirectory() as sockets, socket.socket(socket.AF_UNIX) as listener:
        path = Path(sockets, "keys")
        listener.bind(str(path))
        listener.listen()
        async with keeping_link(path), aclosing(await connected(path)) as channel:
            listener.accept()[0].close()
            listener.close()
            with pytest.raises(CutOffError):
                await channel.send("get")
            with pytest.raises(NotServedError):  # after `CutOffError`, a feed would try again without a pause
                await connected(path)
