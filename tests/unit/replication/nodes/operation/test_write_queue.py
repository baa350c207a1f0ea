"""Writers take turns while a hub opens spaces."""

import asyncio

import pytest

from replication.engine import write_queue
from replication.engine.write_queue import TURNS, WriteQueue

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def queue(monkeypatch):
    monkeypatch.setattr(write_queue, "GIVING_WAY_SECONDS", 3600)
    monkeypatch.setattr(write_queue, "WAIT_SECONDS_MAX", 3600)
    queue = WriteQueue()
    queue.give_way()
    return queue


async def passed(queue: WriteQueue, turns: int, cancelled: int | None = None) -> list[int]:
    """Return which of twenty writers have passed on five messages each after some turns of the loop."""

    async def write(number: int) -> None:
        for _ in range(5):
            await queue.wait_for_turn(number)

    writers = [asyncio.create_task(write(number)) for number in range(20)]
    for _ in range(turns):
        await asyncio.sleep(0)
        if cancelled is not None:
            writers[cancelled].cancel()
    done = [number for number, each in enumerate(writers) if each.done() and not each.cancelled()]
    async with asyncio.timeout(60):
        await asyncio.wait(writers)
    return done


async def test_writers_pass_one_by_one_with_all_their_messages(queue):
    assert await passed(queue, 1) == [0]


async def test_they_keep_their_order_and_a_cancelled_one_stops_none(queue):
    assert await passed(queue, 5 * TURNS, cancelled=2) == [0, 1, 3, 4]


async def test_overdue_writers_pass_together(queue, monkeypatch):
    monkeypatch.setattr(write_queue, "WAIT_SECONDS_MAX", 0)
    assert len(await passed(queue, 2 * TURNS)) == 20


async def test_no_writer_waits_once_the_spaces_are_open(queue, monkeypatch):
    monkeypatch.setattr(write_queue, "GIVING_WAY_SECONDS", 0)
    queue.give_way()
    assert len(await passed(queue, 1)) == 20
