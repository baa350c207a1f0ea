"""`Replica`: the commands of a replica. Each public method is a command, and its result is sent as JSON."""

from collections.abc import Callable
from functools import partial

from anyio import create_task_group
from anyio.abc import TaskGroup

from calliope import ConcurrentVersions, PersistReply, RecordedEvent, ReplicatedEventStream, UntypedEvent
from calliope.stores.replica_store import ReplicaStore
from crdts import Crdt, ORSet, PNCounter
from examples.demo.ledger import Json, fingerprint
from examples.demo.severable_transport import SeverableTransport
from replication import Node, Replicas, Replicator, VersionToken

QUORUM_SECONDS = 20.0
"""How long other replicas may take to answer, even on a busy machine."""


class Replica:
    """A running replica.

    Args:
        node: its open node.
        transport: its network connection.
        tasks: runs its background tasks.
        tell: sends a named message to the main process.
    """

    def __init__(
        self, node: Node, transport: SeverableTransport, tasks: TaskGroup, tell: Callable[[str, Json], None]
    ) -> None:
        self._node = node
        self._transport = transport
        self._tasks = tasks
        self._tell = tell
        self._streams: dict[str, ReplicatedEventStream[UntypedEvent]] = {}

    # Event streams.

    async def persist(self, stream: str, event: Json, event_id: str | None = None) -> Json:
        """Persist one event. Return its sequence number and the events that are concurrent to it."""
        return _told(await self._stream(stream).persist(_event(event), event_id=event_id, **_context(event)))

    async def replay(self, streams: dict[str, list[Json]]) -> None:
        """Persist events of many streams, and keep the order in each stream. Return when all are durable."""
        async with create_task_group() as tasks:
            for stream, events in streams.items():
                tasks.start_soon(self._replay_one, stream, events)

    async def follow_conflicts(self, stream: str) -> None:
        """From now on, report arriving events that are concurrent to the events that this replica has observed."""
        conflicts = self._stream(stream).conflicts()
        self._tasks.start_soon(conflicts.run_for_each, lambda record: self._tell("conflict", _recorded(record)))

    async def latest(self, stream: str) -> Json:
        """Return the latest concurrent events of a stream, and which of them was written last."""
        latest = await self._latest(stream)
        return {"versions": [_recorded(record) for record in latest], "last": _recorded(latest.last_written())}

    async def resolve(self, stream: str, field: str) -> Json:
        """Persist an event that replaces all concurrent events and joins the values of one field."""
        latest = await self._latest(stream)
        merged = latest.merged(partial(_joined, field))
        reply = await latest.resolve(self._stream(stream), merged)
        return {**_told(reply), "event": [merged.type, merged.data]}

    # Keys.

    async def increment(self, key: str, by: int = 1, replicas: Replicas = 1, timeout: float = QUORUM_SECONDS) -> str:
        """Add to a counter. Return the token of the update."""
        return await self._update(key, PNCounter, lambda counter: counter.increment(by), replicas, timeout)

    async def add(self, key: str, element: str, replicas: Replicas = 1, timeout: float = QUORUM_SECONDS) -> str:
        """Add an element to a set. Return the token of the update."""
        return await self._update(key, ORSet, lambda elements: elements.add(element), replicas, timeout)

    async def remove(self, key: str, element: str, replicas: Replicas = 1, timeout: float = QUORUM_SECONDS) -> str:
        """Remove an element from a set. Return the token of the update."""
        return await self._update(key, ORSet, lambda elements: elements.remove(element), replicas, timeout)

    async def value(self, key: str) -> Json:
        """Return the value of a key on this replica."""
        found = await self._replicator.find(key)
        return None if found is None else _shown(found)

    async def read(self, key: str, replicas: Replicas) -> int:
        """Read a counter at a quorum."""
        return (await self._replicator.get(key, PNCounter, replicas, QUORUM_SECONDS)).value

    async def wait_until(self, key: str, at_least: int) -> int:
        """Wait until a counter is large enough, and return its value."""
        reached = await self._replicator.wait_until(key, lambda counter: counter.value >= at_least)
        return int(reached.value)

    # The contents.

    async def vector(self) -> dict[str, int]:
        """Return the version vector: the number of durable entries of each log."""
        return dict(self._store.vector)

    async def catch_up(self, vector: dict[str, int]) -> None:
        """Wait until this replica has and shows everything up to a version."""
        for log_id, number in vector.items():
            await self._replicator.wait_until_version(VersionToken(log_id, number))

    async def inventory(self) -> Json:
        """Return everything: the version vector, all keys with values and versions, and the events of all streams."""
        found = await self._all_keys()
        keys = {key: [type(value).__name__, _shown(value), dict(value.version)] for key, value in found.items()}
        streams: dict[str, list[Json]] = {}
        async for record in self._node.journal.records(event_type=UntypedEvent):
            streams.setdefault(record.stream_id, []).append([record.id, record.replica_id, _fingerprint(record)])
        return {"vector": await self.vector(), "keys": keys, "streams": streams}

    async def status(self) -> Json:
        """Return a short status: connections, number of entries, and the values and versions of the keys."""
        keys = await self._all_keys()
        return {
            "connected": sorted(self._node.peers),
            "entries": sum(self._store.vector.values()),
            "values": {key: _shown(value) for key, value in keys.items()},
            "versions": {key: dict(value.version) for key, value in keys.items()},
        }

    # The network.

    async def sever(self) -> None:
        """Disconnect from the network."""
        await self._transport.sever()

    async def mend(self) -> None:
        """Connect with the network again."""
        await self._transport.mend()

    # Helpers of the commands.

    @property
    def _replicator(self) -> Replicator:
        return self._node.replicator

    @property
    def _store(self) -> ReplicaStore:
        store = self._node.journal.store
        assert isinstance(store, ReplicaStore)
        return store

    async def _all_keys(self) -> dict[str, Crdt]:
        keys = await self._replicator.keys().run_collect()
        found = {key: await self._replicator.find(key) for key in keys}
        return {key: value for key, value in found.items() if value is not None}

    def _stream(self, stream: str) -> ReplicatedEventStream[UntypedEvent]:
        """Return the handle on a stream. Each stream has one, because a handle remembers what it has observed."""
        if stream not in self._streams:
            self._streams[stream] = self._node.journal.replicated_event_stream(stream, UntypedEvent, follows="observed")
        return self._streams[stream]

    async def _replay_one(self, stream: str, events: list[Json]) -> None:
        for event in events:
            await self._stream(stream).persist(_event(event), **_context(event))

    async def _latest(self, stream: str) -> ConcurrentVersions[UntypedEvent]:
        records = self._stream(stream).records()
        nothing: ConcurrentVersions[UntypedEvent] = ConcurrentVersions()
        return await records.run_fold(nothing, ConcurrentVersions.adding)

    async def _update[C: Crdt](
        self, key: str, crdt_type: type[C], change: Callable[[C], object], replicas: Replicas, timeout: float
    ) -> str:
        return str(await self._replicator.update(key, crdt_type, change, replicas=replicas, timeout=timeout))


def _event(event: Json) -> UntypedEvent:
    return UntypedEvent(event["type"], event["data"], event["schema_version"])


def _context(event: Json) -> Json:
    return {"tags": event["tags"], "metadata": event["metadata"]}


def _fingerprint(record: RecordedEvent[UntypedEvent]) -> str:
    event = record.data
    return fingerprint(event.type, event.data, event.schema_version, sorted(record.tags), dict(record.metadata))


def _recorded(record: RecordedEvent[UntypedEvent]) -> Json:
    return {"id": record.id, "by": record.replica_id, "type": record.type, "data": record.data.data}


def _told(reply: PersistReply[UntypedEvent]) -> Json:
    return {
        "sequence_number": reply.sequence_number,
        "concurrent_update_detected": reply.concurrent_update_detected,
        "concurrent_updates": [_recorded(record) for record in reply.concurrent_updates],
    }


def _joined(field: str, one: UntypedEvent, other: UntypedEvent) -> UntypedEvent:
    return UntypedEvent(one.type, {**one.data, field: f"{one.data[field]}; {other.data[field]}"}, one.schema_version)


def _shown(value: Crdt) -> Json:
    return sorted(value.value) if isinstance(value, ORSet) else value.value
