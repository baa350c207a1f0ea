"""Followers of each kind that park the first of two letters, and whose next attempt at it a test controls."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import anyio

from calliope import Journal
from calliope.domain import (
    AtLeastOnce,
    InMemory,
    JournalOffsets,
    Parked,
    ParkedEvents,
    Process,
    ProcessManager,
    Projection,
    Receptor,
    Send,
)
from calliope.flow import Backoff
from tests.helpers.waiting import until

QUICK = {"attempts": 2, "backoff": Backoff(0.001)}


@dataclass
class Letter:
    name: str


class Post:
    """Sends letters. An attempt at the letter "bad" fails while `is_broken`, and waits while a `gate` is closed."""

    def __init__(self) -> None:
        self.sent: list[str] = []
        self.attempts, self.is_broken = 0, True
        self.gate: anyio.Event | None = None

    async def send(self, letter: Letter) -> None:
        if letter.name == "bad":
            self.attempts += 1
            if self.gate is not None:
                await self.gate.wait()
            if self.is_broken:
                raise ValueError("no such address")
        self.sent.append(letter.name)

    async def deliver(self, to: str, letter: Letter, *, command_id: str) -> None:
        await self.send(letter)

    async def hold(self, begin: Callable[[], Any]) -> anyio.Event:
        """Return the closed gate once `begin` has caused another attempt."""
        self.gate, before = anyio.Event(), self.attempts
        await begin()
        await until(lambda: self.attempts > before)
        return self.gate


def projection(journal: Journal, post: Post, target: Any = None, **options: Any) -> Projection:
    mails = Projection("mails", journal, target or AtLeastOnce(None, JournalOffsets(journal)), **QUICK | options)
    mails.on(Letter)(lambda record, _: post.send(record.data))
    return mails


def in_memory(journal: Journal, post: Post, **options: Any) -> Projection:
    return projection(journal, post, InMemory(list), **options)


def partitioned(journal: Journal, post: Post, **options: Any) -> Projection:
    return projection(journal, post, partitions=3, **options)


def receptor(journal: Journal, post: Post, react: Any = None, **options: Any) -> Receptor:
    react = react or (lambda record: Send(record.data, to="post"))
    return Receptor(journal, "mails", react, events=Letter, commands=Letter, deliver=post.deliver, **QUICK | options)


def saga(journal: Journal, post: Post, react: Any = None, **options: Any) -> ProcessManager:
    process = Process(None, lambda record: "letters", react or (lambda _, letter: Send(letter, to="post")))
    options = QUICK | options
    return ProcessManager(journal, "mails", process, events=Letter, commands=Letter, deliver=post.deliver, **options)


async def write(journal: Journal, *names: str) -> None:
    await journal.event_stream("letters", Letter).persist([Letter(name) for name in names])


async def parked_in(journal: Journal) -> Parked:
    """Wait until one event or command is parked, and return it."""
    events = ParkedEvents(journal)
    await until(events.all)
    (parked,) = await events.all()
    return parked
