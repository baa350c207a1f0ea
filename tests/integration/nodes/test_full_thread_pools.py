"""The library works while every thread of the application's pools is taken, as by endpoints that wait for it."""

import asyncio
import io
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager

import anyio
import pytest

from replication import Node
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PATIENCE_SECONDS = 60


@asynccontextmanager
async def full_pools():
    released, loop = threading.Event(), asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(1))
    limiter = anyio.to_thread.current_default_thread_limiter()
    endpoint, borrowers = loop.run_in_executor(None, released.wait), [object() for _ in range(limiter.total_tokens)]
    for borrower in borrowers:
        limiter.acquire_on_behalf_of_nowait(borrower)

    def release():
        released.set()
        while borrowers:
            limiter.release_on_behalf_of(borrowers.pop())

    rescue = loop.call_later(PATIENCE_SECONDS, release)  # a shielded wait would ignore a deadline
    try:
        yield
        assert not released.is_set(), "the library has waited for a thread of the application"
    finally:
        rescue.cancel()
        release()
        await endpoint


async def test_nodes_open_meet_by_name_take_a_file_and_close(tmp_path):
    options = {"secret": "a secret of the office", "listen": "localhost:0"}
    async with (
        full_pools(),
        Node.open(tmp_path / "a.db", replica_id="a", **options) as a,
        Node.open(tmp_path / "b.db", replica_id="b", **options) as b,
    ):
        a.add_peer(f"localhost:{b.address.rpartition(':')[2]}")
        await until(lambda: a.peers == {"b"})
        assert (await a.files.add(io.BytesIO(b"pump"), name="pump.jpg")).size == 4


async def test_uploads_that_wait_for_their_clients_leave_the_library_its_threads(tmp_path):
    arrived, reading = threading.Event(), []

    class Upload:
        def read(self, _count):
            reading.append(self)
            arrived.wait(PATIENCE_SECONDS)
            return b""

    async with Node.open(tmp_path / "a.db", replica_id="a") as node, anyio.create_task_group() as uploads:
        for _ in range(50):
            uploads.start_soon(node.files.add, Upload())
        try:
            await until(lambda: len(reading) == 50)
        finally:
            arrived.set()
