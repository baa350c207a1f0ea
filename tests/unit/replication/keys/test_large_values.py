"""Reading, following and changing one entry of a large map takes no step in Python for each of the others."""

import sys
from contextlib import aclosing, asynccontextmanager
from random import Random

import pytest

from crdts import LWWMap, ORMap, Text
from replication import Node

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

SMALL, LARGE = 20, 1_000


async def fewest_calls(step):
    """Return the least number of Python calls among three runs of a step, so that background work does not count."""
    counts = []

    def note(_frame, event, _argument):
        counts[-1] += event == "call"

    for number in range(1, 4):
        counts.append(0)
        sys.setprofile(note)
        try:
            await step(number)
        finally:
            sys.setprofile(None)
    return min(counts)


def rename(board, card, title):
    board.update(card, LWWMap, lambda fields: fields.assign("title", title))


@asynccontextmanager
async def board_of(size):
    async with Node.open("memory://", replica_id="a") as node:
        await node.replicator.update("board", ORMap, lambda board: [rename(board, n, 0) for n in range(size)] and None)
        yield node.replicator


async def reading(size):
    async with board_of(size) as keys:

        async def read(_):
            assert (await keys.get("board", ORMap))[7] == {"title": 0}

        return await fewest_calls(read)


async def submitting(size):
    async with board_of(size) as keys:

        async def submit(number):
            board = await keys.get("board", ORMap)
            rename(board, 7, number)
            await keys.update("board", board)

        return await fewest_calls(submit)


async def following(size):
    async with board_of(size) as keys, aclosing(aiter(keys.updates("board"))) as updates:

        async def follow(number):
            await keys.update("board", ORMap, lambda board: rename(board, 7, number))
            assert (await anext(updates)).changes == (((7, "title"), number - 1, number),)

        await anext(updates)
        return await fewest_calls(follow)


async def following_an_lww_map(size):
    async with Node.open("memory://", replica_id="a") as node:
        keys = node.replicator
        await keys.update("jobs", LWWMap, lambda jobs: jobs.update(dict.fromkeys(range(size), 0)))
        async with aclosing(aiter(keys.updates("jobs"))) as updates:

            async def follow(number):
                await keys.update("jobs", LWWMap, lambda jobs: jobs.assign(7, number))
                assert (await anext(updates)).changes == (((7,), number - 1, number),)

            await anext(updates)
            return await fewest_calls(follow)


async def showing_a_text(size):
    async with Node.open("memory://", replica_id="a") as node:
        keys, draw, length = node.replicator, Random(1), 100 + size
        await keys.update("page", Text, lambda text: [text.insert(draw.randint(0, n), "x") for n in range(length)])

        async def show(_):
            assert (await keys.get("page", Text)).value == "x" * length

        return await fewest_calls(show)


@pytest.mark.parametrize("calls_of", [reading, submitting, following, following_an_lww_map, showing_a_text])
async def test_fifty_times_the_size_takes_less_than_twice_the_calls(calls_of):
    assert await calls_of(LARGE) < 2 * await calls_of(SMALL)


async def test_values_that_were_read_stay_as_they_were():
    async with board_of(3) as keys, aclosing(aiter(keys.updates("board"))) as updates:
        got, followed = await keys.get("board", ORMap), (await anext(updates)).value
        rename(followed, 0, "only here")
        await keys.update("board", ORMap, lambda board: rename(board, 1, "renamed"))
        await keys.checkpoint()
        assert (await anext(updates)).changes == (((1, "title"), 0, "renamed"),)
        await keys.update("board", ORMap, ORMap.clear)
        assert got.value == {n: {"title": 0} for n in range(3)}
        assert followed.value == {**got.value, 0: {"title": "only here"}}
