"""Compare three journals that exchange their logs in any order with a model, a list of the entries that each has seen.

Two journals are in memory. The third is in a file, and is killed and opened again.
"""

import shutil
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from calliope import ConcurrentVersions, Journal, ReplicaIdInUseError, ReplicatedEventStream
from calliope.stores.memory import MemoryStore
from calliope.stores.replica_store import ReplicaStore
from calliope.verification import verify_journal
from tests.folders import folder_in_memory
from tests.property.choices import Choices
from tests.property.machines import Machine, rule, run_machine
from tests.unit.calliope.replicas import store_of

REPLICAS = ("berlin", "paris", "rome")
IN_A_FILE = "berlin"
STREAMS = ("s", "t")


@dataclass(frozen=True)
class Noted:
    """An event with its writer and the number of the writer's earlier events."""

    writer: str
    number: int


@dataclass
class Model:
    """The expected entries of one replica, in its order. Each has events and everything that their writer had observed.

    `seen` is what its handle on each stream has observed: a set of events, not a vector.
    """

    events: dict[str, list[Noted]] = field(default_factory=lambda: {stream: [] for stream in STREAMS})
    log: list[tuple[str, list[Noted]]] = field(default_factory=list)
    seen: dict[str, set[Noted]] = field(default_factory=lambda: {stream: set() for stream in STREAMS})


class ReplicatedJournals(Machine):
    """Runs each step on real journals and on the model, and compares their visible state."""

    def __init__(self) -> None:
        self.folder = folder_in_memory()
        self.openings = 0
        self.stores: dict[str, ReplicaStore] = {}
        self.journals: dict[str, Journal] = {}
        self.handles: dict[tuple[str, str], ReplicatedEventStream[Noted]] = {}
        self.models = {replica_id: Model() for replica_id in REPLICAS}
        self.pasts: dict[Noted, frozenset[Noted]] = {}
        self.count = 0

    async def begin(self, choices: Choices) -> None:
        self.path.parent.mkdir()
        for replica_id in REPLICAS:
            if replica_id != IN_A_FILE:
                await self.enter(replica_id, Journal(_new_memory_store))
        await self.enter(IN_A_FILE, Journal.open(self.path, durability="relaxed"))

    @property
    def path(self) -> Path:
        return Path(self.folder.name) / str(self.openings) / "journal.db"

    async def enter(self, replica_id: str, journal: Journal) -> None:
        self.journals[replica_id] = journal
        await journal.__aenter__()
        self.stores[replica_id] = store_of(journal)
        for stream in STREAMS:
            self.handles[replica_id, stream] = self.handle(replica_id, stream)

    def handle(self, replica_id: str, stream: str) -> ReplicatedEventStream[Noted]:
        return self.journals[replica_id].replicated_event_stream(stream, Noted, replica_id=replica_id)

    async def close(self) -> None:
        for journal in self.journals.values():
            await journal.__aexit__(None, None, None)
        self.folder.cleanup()

    @rule(replica_id=REPLICAS, stream=STREAMS, count=range(1, 4))
    async def persist(self, replica_id: str, stream: str, count: int) -> None:
        await self.write(replica_id, stream, count)

    async def write(self, replica_id: str, stream: str, count: int) -> None:
        model = self.models[replica_id]
        new = [Noted(replica_id, self.count + index) for index in range(count)]
        self.count += count
        reply = await self.handles[replica_id, stream].persist(new)
        own = {event for event in model.events[stream] if event.writer == replica_id}
        model.seen[stream] |= own
        unseen = [event for event in model.events[stream] if event not in model.seen[stream]]
        assert [record.data for record in reply.concurrent_updates] == unseen
        assert reply.concurrent_update_detected == bool(unseen)
        past = frozenset(model.seen[stream])
        for event, record in zip(new, reply.records, strict=True):
            self.pasts[event] = past = past | {event}
            assert record.version == _version(past)
        model.seen[stream] |= {*unseen, *new}
        model.events[stream] += new
        model.log.append((stream, new))

    @rule(replica_id=REPLICAS, stream=STREAMS, count=range(6))
    async def query(self, replica_id: str, stream: str, count: int) -> None:
        model = self.models[replica_id]
        found = await self.handles[replica_id, stream].query().take(count).run_collect()
        assert found == model.events[stream][:count]
        model.seen[stream].update(found)

    @rule(origin=REPLICAS, receiver=REPLICAS, entry_count=range(1, 5))
    async def send(self, origin: str, receiver: str, entry_count: int) -> None:
        """Send the first few entries that the receiver lacks."""
        await self.hand_over(origin, receiver, entry_count)

    async def hand_over(self, origin: str, receiver: str, entry_count: int) -> None:
        await self.send_entries(origin, receiver, entry_count)
        ours, theirs = self.models[origin], self.models[receiver]
        lacked = [entry for entry in ours.log if entry not in theirs.log][:entry_count]
        for stream, events in lacked:
            theirs.log.append((stream, events))
            theirs.events[stream] += events

    async def send_entries(self, origin: str, receiver: str, entry_count: int) -> None:
        page = await self.stores[origin].read_log(have=self.stores[receiver].vector, after=0, bytes_max=1_000_000)
        await self.stores[receiver].receive(page.entries[:entry_count])

    @rule(only_if=lambda self: self.count, replica_id=REPLICAS, stream=STREAMS)
    async def open_another_handle(self, replica_id: str, stream: str) -> None:
        self.replace_handle(replica_id, stream)

    def replace_handle(self, replica_id: str, stream: str) -> None:
        """With its first write, a new handle observes everything that the last write of the old one had observed."""
        model = self.models[replica_id]
        self.handles[replica_id, stream] = self.handle(replica_id, stream)
        own = [event for event in model.events[stream] if event.writer == replica_id]
        model.seen[stream] = set(self.pasts[own[-1]]) if own else set()

    @rule(replica_id=REPLICAS, stream=STREAMS)
    async def write_with_two_live_handles(self, replica_id: str, stream: str) -> None:
        """The handle that wrote last can continue. The other one is rejected, and nothing changes."""
        await self.write(replica_id, stream, 1)
        first = self.handles[replica_id, stream]
        self.replace_handle(replica_id, stream)
        await self.write(replica_id, stream, 1)
        with pytest.raises(ReplicaIdInUseError):
            await first.persist(Noted(replica_id, -1))

    @rule(killed=[False, True])
    async def reopen(self, killed: bool) -> None:
        """Close the journal in a file, or leave it as a kill would, and open it again."""
        journal, path = self.journals[IN_A_FILE], self.path
        vector, log_id = self.stores[IN_A_FILE].vector, self.stores[IN_A_FILE].log_id
        if killed:
            self.openings += 1
            shutil.copytree(path.parent, self.path.parent)
        await journal.__aexit__(None, None, None)
        assert verify_journal(self.path).damages == []
        await self.enter(IN_A_FILE, Journal.open(self.path, durability="relaxed"))
        assert (self.stores[IN_A_FILE].vector, self.stores[IN_A_FILE].log_id) == (vector, log_id)
        for stream in STREAMS:
            self.replace_handle(IN_A_FILE, stream)
            await self.write(IN_A_FILE, stream, 1)  # what was observed and written before is known at once

    async def check(self) -> None:
        """Every stream has the events of its model, with their versions."""
        for replica_id, journal in self.journals.items():
            for stream in STREAMS:
                reader = journal.replicated_event_stream(stream, Noted, replica_id="reader")
                records = await reader.records().run_collect()
                assert [record.data for record in records] == self.models[replica_id].events[stream]
                assert [record.version for record in records] == [_version(self.pasts[r.data]) for r in records]

    @rule()
    async def converge(self) -> None:
        """After every replica has received everything, all are equal, except for the order of their streams."""
        for origin in REPLICAS * 2:
            for receiver in REPLICAS:
                await self.hand_over(origin, receiver, 1_000_000)
        vectors = {store.vector for store in self.stores.values()}
        assert len(vectors) == 1
        for stream in STREAMS:
            latest = {await self.latest(replica_id, stream) for replica_id in REPLICAS}
            assert len(latest) == 1

    async def latest(self, replica_id: str, stream: str) -> ConcurrentVersions[Noted]:
        reader = self.journals[replica_id].replicated_event_stream(stream, Noted, replica_id="reader")
        return await reader.records().run_fold(ConcurrentVersions(), ConcurrentVersions.adding)


def _version(past: frozenset[Noted]) -> dict[str, int]:
    return {writer: count for writer in REPLICAS if (count := sum(event.writer == writer for event in past))}


async def _new_memory_store() -> MemoryStore:
    return MemoryStore()


def test_three_journals_behave_like_the_model() -> None:
    run_machine(ReplicatedJournals, examples=25, steps_max=30)
