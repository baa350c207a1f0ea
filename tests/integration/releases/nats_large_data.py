"""Runs with any release since 0.11.0: `nats_large_data.py URL STORY TURN`. Each story first reads all earlier turns."""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable

from calliope import Journal
from calliope.stores.nats.replica import parts
from calliope.stores.nats.replica.redo import Redo
from calliope.stores.replica_store import StoredState
from calliope.testing.log_entries import whole_log
from calliope.testing.snapshot_contract import snapshot_of
from tests.integration.nats.growing import LARGE_SIZES, Sold, content, sales

KILLED = 9
REQUESTS = [[786_000], [778_000, 778_300], [300_000] * 3, [1_000] * 900, [1_000] * 2_500]


def requests(turn: int) -> list[list[Sold]]:
    return [[Sold(content(size + turn)) for size in sizes] for sizes in REQUESTS]


def contents(turn: int) -> dict[str, bytes]:
    return {f"{turn}-{size}": content(size + turn) for size in LARGE_SIZES}


async def write(journal: Journal, turn: int) -> None:
    for number, request in enumerate(requests(turn)):
        for stream in (journal.event_stream("plain", Sold), sales(journal, "till")):
            await stream.persist(request, event_id=f"{turn}-{number}")
    for name, data in contents(turn).items():
        await journal.store.save_states([StoredState(name, "T", data)])
        await journal.store.remember(name, data)
        await journal.store.save_snapshot(snapshot_of(name, 1, data))


async def read(journal: Journal, turns: int) -> None:
    """Check what some turns have written. A repeated request must find its events, however they are divided."""
    store, expected = journal.store, [each for turn in range(turns) for request in requests(turn) for each in request]
    for stream in (journal.event_stream("plain", Sold), sales(journal, "till")):
        for turn in range(turns):
            await stream.persist(requests(turn)[-1], event_id=f"{turn}-{len(REQUESTS) - 1}")
        assert await stream.query().run_collect() == expected
    changes = [change for entry in await whole_log(store) for change in entry.changes]
    assert sum(len(change.items) for change in changes) == len(expected)
    written = {name: data for turn in range(turns) for name, data in contents(turn).items()}
    assert await store.remembered() == written
    for name, data in written.items():
        assert await store.load_state(name) == StoredState(name, "T", data)
        assert await store.load_snapshot(name, through=1) == snapshot_of(name, 1, data)


def exit_after(owner: object, name: str) -> None:
    """End the process when a function has stored the first of several messages."""
    store: Callable[..., Awaitable[object]] = getattr(owner, name)

    async def then_exit(*arguments: object) -> None:
        if await store(*arguments):
            os._exit(KILLED)

    setattr(owner, name, then_exit)


async def take_turn(journal: Journal, turn: int) -> None:
    await read(journal, turn)
    await write(journal, turn)


async def half_of_events(journal: Journal, turn: int) -> None:
    sys.modules[Redo.__module__].BATCH_MESSAGES_MAX = 1  # otherwise all messages are stored as a whole
    exit_after(Redo, "_stored")
    await sales(journal, "till").persist(requests(turn)[-1])


async def whole_events(journal: Journal, turn: int) -> None:
    assert await sales(journal, "reader").query().run_collect() == requests(turn)[-1]


async def half_of_state(journal: Journal, turn: int) -> None:
    exit_after(parts, "_store_part")
    await journal.store.save_states([StoredState("key", "T", content(2_500_000 + turn))])


async def whole_state(journal: Journal, turn: int) -> None:
    assert await journal.store.load_state("key") == StoredState("key", "T", content(2_500_000 + turn))


async def main(url: str, story: str, turn: str) -> None:
    async with Journal.open(url) as journal:
        await globals()[story](journal, int(turn))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
