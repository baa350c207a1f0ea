"""If a transport loses messages, a node repeats them after the measured round-trip time, not only in gossip rounds."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from crdts import GCounter
from replication import Node, wire
from replication.core.links import round_trips
from replication.core.messages import Entries, Question, SnapshotRequest
from replication.core.settings import Settings
from replication.engine.compression import Inflater
from replication.engine.greeting import is_greeting
from replication.transports.memory import MemoryConnection, MemoryNetwork
from tests.integration.nodes.replicas_on_servers import Written, replica_store_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

NEVER = 3600.0
SETTINGS = Settings(ordered=False, gossip_interval_seconds=NEVER, resend_after_seconds=NEVER, batch_bytes=1)


@pytest.fixture
def lose(monkeypatch):
    """Return a function that loses the first message of a kind, and returns the list of all that are sent of it."""
    monkeypatch.setattr(round_trips, "FIRST_SECONDS", 0.05)
    send = MemoryConnection.send

    def lose(is_of_kind):
        sent = []

        async def send_but_first(connection, data):
            if not is_greeting(data) and is_of_kind(message := wire.decode(Inflater(is_allowed=True).inflated(data))):
                sent.append(message)
                if len(sent) == 1:
                    return
            await send(connection, data)

        monkeypatch.setattr(MemoryConnection, "send", send_but_first)
        return sent

    return lose


@asynccontextmanager
async def depot_and_van(url: Path | str = "memory://") -> AsyncIterator[tuple[Node, Node]]:
    async with MemoryNetwork() as network:
        transport = network.transport("depot", address="depot")
        depot = Node.open(url, replica_id="depot", transport=transport, settings=SETTINGS)
        transport = network.transport("van", address="van")
        van = Node.open("memory://", replica_id="van", transport=transport, peers=["depot"], settings=SETTINGS)
        async with depot, van:
            with anyio.fail_after(60):
                yield depot, van


@pytest.mark.slow
async def test_a_lost_operation_is_repeated_before_the_next_gossip_round(lose):
    sent = lose(lambda message: isinstance(message, Entries))
    async with depot_and_van() as (depot, van):
        await van.replicator.update("trips", GCounter, GCounter.increment, replicas=2)
        assert len(sent) > 1
        assert (await depot.replicator.get("trips", GCounter)).value == 1


async def test_a_question_that_is_lost_on_a_quiet_connection_is_repeated(lose):
    sent = lose(lambda message: isinstance(message, Question))
    async with depot_and_van() as (depot, van):
        await depot.replicator.update("trips", GCounter, GCounter.increment, replicas=2)
        assert (await van.replicator.get("trips", GCounter, replicas=2)).value == 1
        assert len(sent) > 1


@pytest.mark.slow
async def test_a_request_that_is_lost_after_a_part_of_a_snapshot_was_stored_is_repeated(lose, monkeypatch, tmp_path):
    monkeypatch.setattr(round_trips, "FIRST_SECONDS", NEVER)
    async with Node.open(tmp_path / "depot.db", replica_id="depot") as depot:
        stream = depot.journal.replicated_event_stream("s", Written, replica_id="depot", follows="observed")
        for name in "abc":
            await stream.persist(Written(name))
        await depot.replicator.update("trips", GCounter, GCounter.increment)
        await depot.replicator.checkpoint()
        await replica_store_of(depot).forget_operations(through=replica_store_of(depot).checkpoint)
    sent = lose(lambda message: isinstance(message, SnapshotRequest) and message.cursor.after_position > 0)
    async with depot_and_van(tmp_path / "depot.db") as (_, van):
        await van.replicator.wait_until("trips", lambda trips: trips.value > 0, 5)
        assert sent[0] == sent[1]
