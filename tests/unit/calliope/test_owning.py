"""Background tasks of a block: any task may leave the block, and any part may fail."""

import asyncio

import anyio
import anyio.lowlevel
import pytest

from calliope import Journal
from calliope.domain import InMemory, Projection
from calliope.flow import Sink, Source
from calliope.runtime.background_tasks import OwnedTasks, owned
from replication import Node
from tests.unit.calliope.orders import Paid

pytestmark = pytest.mark.anyio


class BrokenError(Exception):
    """The error of a background task."""


async def fails() -> None:
    raise BrokenError


async def in_another_task(context_manager) -> None:
    """Enter and leave a context manager in two different tasks, as pytest-asyncio does with a fixture."""
    entered = await asyncio.create_task(context_manager.__aenter__())
    assert entered is not None or isinstance(context_manager, type(owned(fails)))
    await asyncio.create_task(context_manager.__aexit__(None, None, None))


async def test_a_task_of_a_block_is_cancelled_at_its_end():
    ended = anyio.Event()

    async def run() -> None:
        try:
            await anyio.sleep_forever()
        finally:
            ended.set()

    async with owned(run):
        await anyio.wait_all_tasks_blocked()
        assert not ended.is_set()
    assert ended.is_set()


async def test_an_error_cancels_the_block_and_is_raised_in_its_place():
    with pytest.raises(BrokenError):
        async with owned(fails):
            await anyio.sleep_forever()


async def test_an_error_is_raised_though_the_block_had_nothing_to_wait_for():
    async def end_at_once() -> None:
        async with OwnedTasks() as tasks:
            tasks.start_soon(fails)
            await anyio.wait_all_tasks_blocked()

    with pytest.raises(BrokenError):
        await end_at_once()
    await anyio.lowlevel.checkpoint()  # no cancellation is left behind


async def test_a_single_error_in_a_group_is_raised_by_itself():
    with pytest.raises(KeyError):
        async with owned(anyio.sleep_forever):
            raise ExceptionGroup("one", [KeyError()])


async def test_an_error_of_the_block_itself_is_raised():
    with pytest.raises(KeyError):
        async with owned(anyio.sleep_forever):
            raise KeyError


async def test_a_cancelled_caller_stays_cancelled_though_its_block_was_cancelled_too():
    with anyio.CancelScope() as scope:
        async with OwnedTasks() as tasks:

            async def fail_when_cancelled() -> None:
                scope.cancel()

            tasks.start_soon(fail_when_cancelled)
            await anyio.sleep_forever()
    assert scope.cancelled_caught


@pytest.mark.event_loops("asyncio")
class TestInAnotherTask:
    async def test_a_projection_is_left(self):
        async with Journal.open("memory://") as journal:
            projection = Projection("paid", journal, InMemory(list))
            projection.on(Paid)(lambda record, view: view.append(record.data))
            await in_another_task(projection.running())

    async def test_a_stream_is_left(self):
        await in_another_task(Source.of(1, 2).running(Sink.collect()))

    async def test_a_node_is_left(self):
        await in_another_task(Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0"))

    @pytest.mark.slow
    async def test_an_error_is_raised_where_the_block_is_left(self):
        block = owned(fails)
        await asyncio.create_task(block.__aenter__())
        await anyio.wait_all_tasks_blocked()
        with pytest.raises(BrokenError):
            await asyncio.create_task(block.__aexit__(None, None, None))
