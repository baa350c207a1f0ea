"""A property: whatever happens to the relays, the journal has each committed row once, and in the order of commits.

A story commits and rolls back random transactions, which overlap on PostgreSQL. Relays are killed, or stand still,
before or after any of their statements and appends. Each believes that it has the turn.
"""

import asyncio
import sqlite3
from contextlib import AsyncExitStack, closing
from contextvars import ContextVar
from dataclasses import dataclass, field
from itertools import count
from random import Random

import pytest

from calliope import Journal
from calliope.domain import Outbox
from calliope.domain.outbox import storing
from calliope.domain.outbox import table as tables
from calliope.domain.outbox.database import Database
from calliope.domain.reacting.leader_election import Turn
from calliope.errors import StorageError
from replication import Node
from tests.helpers import nats, postgres
from tests.helpers.outboxes import Placed, in_journal

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

STEPS = 150


@dataclass
class Fate:
    """A relay stops at one of its steps, and there waits to learn whether it dies."""

    steps_left: int
    has_stopped: asyncio.Event = field(default_factory=asyncio.Event)
    may_continue: asyncio.Event = field(default_factory=asyncio.Event)
    is_dead: bool = False

    async def step(self):
        self.steps_left -= 1
        if self.steps_left == 0:
            self.has_stopped.set()
            await self.may_continue.wait()
        if self.is_dead:
            raise StorageError("killed")


fate = ContextVar("fate")


def with_steps(function):
    async def call(*arguments):
        await fate.get().step()
        result = await function(*arguments)
        await fate.get().step()
        return result

    return call


class Story:
    def __init__(self, random, outbox, connections, relay):
        self.random, self.outbox, self.relay = random, outbox, relay
        self.open = {connection: [] for connection in connections}
        self.numbers = count()
        self.committed = []
        self.earlier = {}  # for each event, those that must come before it
        self.stopped = []

    def add(self, connection):
        numbers = [next(self.numbers) for _ in range(self.random.choice([1, 1, 3]))]
        self.outbox.add(connection, f"stream-{self.random.randrange(5)}", [Placed(each) for each in numbers])
        for number in numbers:
            self.earlier[number] = {*self.committed, *self.open[connection]}
            self.open[connection].append(number)

    def end(self, connection, *, commits):
        connection.commit() if commits else connection.rollback()
        self.committed += self.open[connection] if commits else []
        self.open[connection] = []

    async def start_relay(self):
        async def run():
            fate.set(its_fate)
            try:
                await self.relay.catch_up()
            except StorageError:
                assert its_fate.is_dead
            finally:
                its_fate.has_stopped.set()

        its_fate = Fate(self.random.randrange(1, 60))
        self.stopped.append((its_fate, asyncio.create_task(run())))
        await its_fate.has_stopped.wait()

    async def end_relay(self, *, kills):
        its_fate, task = self.stopped.pop(self.random.randrange(len(self.stopped)))
        its_fate.is_dead = kills
        its_fate.may_continue.set()
        await task

    async def step(self):
        connection, choice = self.random.choice(list(self.open)), self.random.random()
        if choice < 0.55:
            self.add(connection)
        elif choice < 0.8 or (isinstance(connection, sqlite3.Connection) and connection.in_transaction):
            self.end(connection, commits=self.random.random() < 0.85)  # SQLite lets no relay write before
        elif len(self.stopped) < self.random.randrange(1, 3):
            await self.start_relay()
        else:
            await self.end_relay(kills=self.random.random() < 0.7)


async def journal_on(store, request, stack, tmp_path):
    if store == "node":
        journal = (await stack.enter_async_context(Node.open(tmp_path / "node.db", replica_id="berlin"))).journal
        await journal.replicated_event_stream("shared", Placed, replica_id="berlin", follows="observed").persist(
            Placed(-1)
        )
        return journal
    place = "memory://" if store == "memory" else tmp_path / "journal.db"
    if store == "postgres":
        place = postgres.url_of_schema(request.getfixturevalue("postgres_url"), postgres.new_schema())
    if store == "nats":
        place = nats.url_of_journal(stack.enter_context(nats.server()), nats.new_journal())
    return await stack.enter_async_context(Journal.open(place))


@pytest.mark.parametrize("store", ["memory", "sqlite", "postgres", "nats", "node"])
@pytest.mark.parametrize("database", ["sqlite", "postgres"])
async def test_the_journal_has_the_order_of_the_commits(store, database, request, folder_in_memory, monkeypatch):
    async def has_turn(turn, *_):
        await turn.watch()  # it joins the queue, but does not wait for the other relay
        return True

    async with AsyncExitStack() as stack:
        journal = await journal_on(store, request, stack, folder_in_memory)
        if database == "sqlite":
            outbox, place = Outbox(Placed), folder_in_memory / "shop.db"
            connections = [stack.enter_context(closing(sqlite3.connect(place)))]
        else:
            outbox = Outbox(Placed, table=request.getfixturevalue("table"))
            place, connect = request.getfixturevalue("postgres_url"), request.getfixturevalue("connect")
            connections = [stack.enter_context(closing(connect())) for _ in range(3)]
        outbox.create_table(connections[0])
        connections[0].commit()
        head = await journal.head()
        story = Story(Random(f"{store} {database}"), outbox, connections, outbox.relay(journal, place))
        fate.set(Fate(0))
        monkeypatch.setattr(tables, "BATCH_ROWS_MAX", 7)
        monkeypatch.setattr(Turn, "come", has_turn)
        monkeypatch.setattr(storing, "_IN_ORDER_ROWS_MIN", 2)
        appends = ["append", "append_in_order"] if store == "nats" else ["append_jointly"]
        for owner, name in [(Database, "execute"), *[(journal.store, each) for each in appends]]:
            monkeypatch.setattr(owner, name, with_steps(getattr(owner, name)))

        for _ in range(STEPS):
            await story.step()
        for connection in connections:
            story.end(connection, commits=True)
        await story.relay.catch_up()
        while story.stopped:
            await story.end_relay(kills=False)

        stored = await in_journal(journal, head)
    assert sorted(stored) == sorted(story.committed)
    assert len(stored) > STEPS / 3
    for place, number in enumerate(stored):
        assert not story.earlier[number] - set(stored[:place]), f"event {number} came too early: {stored}"
