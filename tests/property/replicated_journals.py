"""A state machine of three journals that exchange their logs, and its model."""

import shutil
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from calliope import ConcurrentVersions, Journal, ReplicaIdInUseError, ReplicatedEventStream
from calliope.stores.memory import MemoryStore
from calliope.stores.replica_store import ReplicaStore
from calliope.verification import verify_journal
from tests.helpers.folders import folder_in_memory
from tests.property.choices import Choices
from tests.property.machines import Machine, rule
from tests.unit.calliope.replicas import store_of

REPLICAS = ("berlin", "paris", "rome")
IN_A_FILE = "berlin"
STREAMS = ("s", "t")
FOLLOWS = ("observed", "observed", "journal")
"""What each of a replica's handles on a stream follows."""

SLOTS = range(len(FOLLOWS))


@dataclass(frozen=True)
class Noted:
    """An event with its writer and the number of the writer's earlier events."""

    writer: str
    number: int


@dataclass
class Model:
    """The expected entries of one replica, in its order. Each is a stream with the events of one request."""

    events: dict[str, list[Noted]] = field(default_factory=lambda: {stream: [] for stream in STREAMS})
    log: list[tuple[str, list[Noted]]] = field(default_factory=list)


@dataclass
class Handle:
    """A real handle, and what it is expected to have observed: a set of events, not a vector."""

    stream: ReplicatedEventStream[Noted]
    seen: set[Noted] = field(default_factory=set)
    has_written: bool = False


class ReplicatedJournals(Machine):
    """Runs each step on real journals and on the model, and compares their visible state."""

    def __init__(self) -> None:
        self.folder = folder_in_memory()
        self.openings = 0
        self.stores: dict[str, ReplicaStore] = {}
        self.journals: dict[str, Journal] = {}
        self.handles: dict[tuple[str, str, int], Handle] = {}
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
            self.replace_handles(replica_id, stream)

    def journal_of(self, replica_id: str, stream: str, slot: int) -> Journal:
        return self.journals[replica_id]

    def replace_handles(self, replica_id: str, stream: str, slots: Iterable[int] = SLOTS) -> None:
        for slot in slots:
            journal = self.journal_of(replica_id, stream, slot)
            opened = journal.replicated_event_stream(stream, Noted, replica_id=replica_id, follows=FOLLOWS[slot])
            self.handles[replica_id, stream, slot] = Handle(opened)

    async def close(self) -> None:
        for journal in self.journals.values():
            await journal.__aexit__(None, None, None)
        self.folder.cleanup()

    @rule(replica_id=REPLICAS, stream=STREAMS, count=range(1, 4), slot=SLOTS, weight=2)
    async def persist(self, replica_id: str, stream: str, count: int, slot: int) -> None:
        await self.write(replica_id, stream, count, slot)

    async def write(self, replica_id: str, stream: str, count: int, slot: int = 0) -> None:
        model, handle = self.models[replica_id], self.handles[replica_id, stream, slot]
        new = [Noted(replica_id, self.count + index) for index in range(count)]
        own = [event for event in model.events[stream] if event.writer == replica_id]
        follows_journal = FOLLOWS[slot] == "journal"
        if handle.has_written and own[-1] not in handle.seen and not follows_journal:
            with pytest.raises(ReplicaIdInUseError):  # `check` finds that nothing has changed
                await handle.stream.persist(new)
            return
        self.count += count
        reply = await handle.stream.persist(new, event_id=f"request-{self.count}")
        handle.has_written = True
        handle.seen |= self.pasts[own[-1]] if own else set()  # a replica is one writer, whichever handle it used
        unseen = [event for event in model.events[stream] if event not in handle.seen]
        assert [record.data for record in reply.concurrent_updates] == unseen
        assert reply.concurrent_update_detected == bool(unseen)
        past = frozenset(model.events[stream] if follows_journal else handle.seen)
        for event, record in zip(new, reply.records, strict=True):
            self.pasts[event] = past = past | {event}
            assert record.version == _version(past)
        handle.seen |= {*unseen, *new}
        model.events[stream] += new
        model.log.append((stream, new))

    @rule(only_if=lambda self: self.count, replica_id=REPLICAS, stream=STREAMS, index=range(8))
    async def repeat_a_request(self, replica_id: str, stream: str, index: int) -> None:
        """The reply has the earlier events of this journal that the first writer, at any replica, had not observed."""
        model = self.models[replica_id]
        requests = [events for each, events in model.log if each == stream]
        if requests:
            events = requests[index % len(requests)]
            client = self.journals[replica_id].replicated_event_stream(
                stream, Noted, replica_id=replica_id, follows="observed"
            )
            reply = await client.persist(events, event_id=f"request-{events[-1].number + 1}")
            before = model.events[stream][: model.events[stream].index(events[0])]
            unseen = [event for event in before if event not in self.pasts[events[0]]]
            assert [record.data for record in reply.records] == events
            assert [record.data for record in reply.concurrent_updates] == unseen

    @rule(replica_id=REPLICAS, stream=STREAMS, count=[*range(6), 1_000], slot=SLOTS)
    async def query(self, replica_id: str, stream: str, count: int, slot: int) -> None:
        handle = self.handles[replica_id, stream, slot]
        found = await handle.stream.query().take(count).run_collect()
        assert found == self.models[replica_id].events[stream][:count]
        handle.seen.update(found)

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

    @rule(only_if=lambda self: self.count, replica_id=REPLICAS, stream=STREAMS, slot=SLOTS)
    async def open_another_handle(self, replica_id: str, stream: str, slot: int) -> None:
        self.replace_handles(replica_id, stream, [slot])

    @rule(replica_id=REPLICAS, stream=STREAMS, slot=SLOTS, reads=[False, True])
    async def write_around_a_request(self, replica_id: str, stream: str, slot: int, reads: bool) -> None:
        """A handle writes before and after a new one. Random steps alone would seldom do that."""
        other = (slot + 1) % len(SLOTS)
        await self.write(replica_id, stream, 1, slot)
        self.replace_handles(replica_id, stream, [other])
        await self.write(replica_id, stream, 1, other)
        if reads:
            await self.query(replica_id, stream, 1_000, slot)
        await self.write(replica_id, stream, 1, slot)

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
