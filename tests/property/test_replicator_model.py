"""Compare plain CRDTs with replicas that randomly exchange logs and states, crash, checkpoint and forget.

For each key, a replica's model is a plain CRDT and the list of operations it has seen. An exchange applies the
peer's operations. The replicas must match their models at every step.
"""

# ruff: noqa: UP037 - programs write their types in these forms too

from collections.abc import Callable
from itertools import count
from typing import Any

import anyio
import pytest
from anyio.abc import TaskGroup
from hypothesis import note

from calliope.flow.clock import ManualClock
from calliope.stores.memory import MemoryStore
from calliope.stores.replica_store import ReplicaStore
from crdts import BoundedCounter, Crdt, CrdtError, GCounter, LWWMap, Operation, ORMap, ORSet, PNCounter, Text
from crdts.causality.version_vector import NOTHING_SEEN
from replication.keys.machinery import KeyMachinery
from replication.keys.replicator import Replicator
from tests.property.choices import Choices
from tests.property.machines import Machine, rule, run_machine
from tests.unit.replication.keys.replicators import EVERYTHING, Peers, send

REPLICAS = 3
TYPES: dict[str, type[Any]] = {
    "counter": PNCounter,
    "visits": GCounter,
    "set": ORSet,
    "text": Text,
    "map": ORMap,
    "last": LWWMap,
    "stock": BoundedCounter,
}

Command = Callable[[Any], object]


def _insert(text: Any, place: int) -> None:
    text.insert(min(place, len(text.value)), "ab")


COMMANDS: dict[str, list[Command]] = {
    "counter": [lambda c: c.increment(2), lambda c: c.decrement(1), lambda c: c.clear()],
    "visits": [lambda c: c.increment(3), lambda c: c.clear()],
    "set": [
        lambda s: s.add("x"),
        lambda s: s.remove("x"),
        lambda s: [s.add("y"), s.remove("x")],
        lambda s: s.clear(),
        lambda s: None,
    ],
    "text": [lambda t: _insert(t, 0), lambda t: _insert(t, 3), lambda t: t.delete(0) if t.value else None],
    "map": [
        lambda m: m.update("n", PNCounter, lambda c: c.increment()),
        lambda m: m.remove("n"),
        lambda m: m.update("s", ORSet, lambda s: s.add(1)),
    ],
    "last": [lambda m: m.assign("k", 1), lambda m: m.assign("k", 2), lambda m: m.remove("k")],
    "stock": [lambda c: c.increment(2), lambda c: c.decrement(1), lambda c: c.decrement(3)],
}


class Model:
    """The expected keys of one replica."""

    def __init__(self, log_id: str) -> None:
        self.states: dict[str, Any] = {key: crdt_type(log_id) for key, crdt_type in TYPES.items()}
        self.operations: dict[str, list[Operation]] = {key: [] for key in TYPES}

    def learn(self, other: "Model") -> None:
        for key, operations in other.operations.items():
            for operation in operations:
                if self.states[key].apply(operation):
                    self.operations[key].append(operation)

    def listed(self) -> list[str]:
        return sorted(key for key, operations in self.operations.items() if _is_listed(operations))


def _is_listed(operations: list[Operation]) -> bool:
    clears = [operation for operation in operations if operation.action == "clear"]
    return any(
        operation.action != "clear" and not any(clear.saw(operation.replica_id, operation.counter) for clear in clears)
        for operation in operations
    )


class Replica:
    """A replicator that can be restarted, and its model."""

    def __init__(self, tasks: TaskGroup, index: int) -> None:
        self.tasks = tasks
        self.index = index
        self.log_id = f"{'abc'[index]}~01"
        self.store = MemoryStore()
        self.model = Model(self.log_id)
        self.peers: Any = None
        self.handed_out: dict[str, tuple[Any, Any]] = {}

    async def start(self) -> None:
        self.scope = anyio.CancelScope()
        self.replicator = await self.tasks.start(self._run, self.scope)

    async def _run(self, scope: anyio.CancelScope, *, task_status: Any) -> None:
        store: ReplicaStore = self.store
        ticks = count(1)
        replicator = Replicator(
            KeyMachinery(
                store,
                self.peers,
                clock=ManualClock(),
                wall_clock=lambda: next(ticks),
                cached_keys_max=CACHED_KEYS[self.index],
                behind_bytes_max=4_000,
                log_kept_bytes=300,
            )
        )
        with scope:
            task_status.started(replicator)
            await replicator._machinery.run()

    async def crash(self) -> None:
        self.scope.cancel()
        await self.start()
        self.handed_out.clear()


replicas = range(REPLICAS)
places = range(12)
CACHED_KEYS = [1, 2, 100]


class Replicators(Machine):
    async def begin(self, choices: Choices) -> None:
        self.keys = list(dict.fromkeys(choices.pick(sorted(TYPES)) for _ in range(choices.between(1, 2))))
        note(f"keys: {self.keys}")
        self.replicas = [Replica(self.tasks, index) for index in range(REPLICAS)]
        stores = [replica.store for replica in self.replicas]
        for index, replica in enumerate(self.replicas):
            replica.peers = Peers(stores[index], *stores[:index], *stores[index + 1 :])
            await replica.store.use_log(replica.log_id)
            await replica.start()

    def command(self, place: int, choice: int) -> tuple[str, Command]:
        key = self.keys[place % len(self.keys)]
        return key, COMMANDS[key][choice % len(COMMANDS[key])]

    @rule(index=replicas, place=places, choice=places)
    async def update(self, index: int, place: int, choice: int) -> None:
        replica, (key, command) = self.replicas[index], self.command(place, choice)
        state, done = replica.model.states[key], replica.model.operations[key]
        trial, expected = state.copy(), None
        made: list[Operation] = []
        trial.listen(made.append)
        try:
            command(trial)
        except CrdtError as error:
            expected = type(error)
            made.clear()
        for operation in made:
            state.apply(operation)
        done += made
        if expected is None:
            await replica.replicator.update(key, TYPES[key], command)
        else:
            with pytest.raises(expected):
                await replica.replicator.update(key, TYPES[key], command)

    @rule(index=replicas, place=places, choice=places)
    async def change_value(self, index: int, place: int, choice: int) -> None:
        replica, (key, command) = self.replicas[index], self.command(place, choice)
        state = replica.model.states[key]
        if key not in replica.handed_out:
            replica.handed_out[key] = (await replica.replicator.get(key, TYPES[key]), state.copy())
            return
        value, twin = replica.handed_out.pop(key)
        made: list[Operation] = []
        twin.listen(made.append)
        for changed in (value, twin):
            try:
                command(changed)
            except CrdtError:
                return
        try:
            adopted = state._adopt_from(twin, made, NOTHING_SEEN)
        except CrdtError as error:
            with pytest.raises(type(error)):
                await replica.replicator.update(key, value)
            return
        replica.model.operations[key] += adopted
        await replica.replicator.update(key, value)
        assert value == state
        replica.handed_out[key] = (value, state.copy())

    @rule(index=replicas, place=places)
    async def delete(self, index: int, place: int) -> None:
        replica, key = self.replicas[index], self.keys[place % len(self.keys)]
        if key in replica.model.listed():
            replica.model.operations[key].append(replica.model.states[key].clear())
        await replica.replicator.delete(key)

    @rule(source=replicas, sink=replicas)
    async def exchange(self, source: int, sink: int) -> None:
        a, b = self.replicas[source], self.replicas[sink]
        if a is b:
            return
        if b.store.vector.descends(a.store.floor):
            await send(a.store, b.store)
        else:
            await self._snapshot(a, b)
        b.model.learn(a.model)

    @rule(source=replicas, sink=replicas)
    async def take_states_over(self, source: int, sink: int) -> None:
        if source != sink:
            await self._snapshot(self.replicas[source], self.replicas[sink])
            self.replicas[sink].model.learn(self.replicas[source].model)

    @rule(index=replicas)
    async def crash(self, index: int) -> None:
        await self.replicas[index].crash()

    @rule(index=replicas)
    async def checkpoint(self, index: int) -> None:
        await self.replicas[index].replicator.checkpoint()

    async def check(self) -> None:
        """Every key has the value that its operations give it."""
        for replica in self.replicas:
            await self._compare(replica, self.keys)

    async def _compare(self, replica: Replica, keys: list[str]) -> None:
        for key in keys:
            expected = replica.model.states[key]
            value: Crdt = await replica.replicator.get(key, TYPES[key])
            assert value == expected, (replica.log_id, key)
            assert value.value == expected.value
        assert await replica.replicator.keys().run_collect() == replica.model.listed()
        assert replica.replicator.quarantined == 0

    async def _snapshot(self, a: Replica, b: Replica) -> None:
        cut, after, complete = a.store.vector, "", False
        while not complete:
            states, after, complete = await a.replicator._machinery.export_states(after, 200)
            await b.replicator._machinery.merge_states(states)
        await b.replicator._machinery.install(cut)
        page = await a.store.read_log(have=b.store.vector, after=0, bytes_max=EVERYTHING)
        await b.store.receive(page.entries)


def test_replicas_show_the_same_values_as_plain_crdts():
    run_machine(Replicators, examples=60, steps_max=30)
