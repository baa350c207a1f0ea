"""Random stories in which replicas lack a CRDT type of the application, or one of its actions; see `loss_stories.py`.

The type is the value of one key, and is inside the map of another. All nodes share a process, and so the table of
types. The story replaces that table with one that answers for the machine whose task asks.
"""

from contextvars import ContextVar
from importlib import import_module

import anyio
import pytest

from crdts import Crdt, GCounter, ORMap
from crdts.dots import DotSets
from crdts.errors import MalformedOperationError
from replication import Node, QuorumTimeoutError
from replication.core.agreement import Replicas
from replication.transports.memory import MemoryConnection, MemoryTransport
from tests.simulation.acknowledged import Promise
from tests.simulation.loss_stories import REFUSALS, LossStory, Step
from tests.simulation.node_stories import Kind, Machine, VirtualLoop

WHOLE, NO_ACTION, NO_TYPE = PROGRAMS = ("the whole type", "no action", "no type")
OUTER, NESTED = SPECIAL = ("bids", "lots")

_program = ContextVar[str]("program")


def define_bids(actions: list[str]) -> type[Crdt]:
    def check(amount: object) -> None:
        if type(amount) is not int:
            raise MalformedOperationError("a bid is a whole number")

    class OpenBids(Crdt):
        __slots__ = ("_bids",)
        _actions = dict.fromkeys(actions, check)

        def bid(self, amount):
            return self._prepare("bid", amount)

        def withdraw(self, amount):
            return self._prepare("withdraw", amount)

        @property
        def value(self):
            return frozenset(self._bids)

        def _bottom(self):
            self._bids = DotSets()

        def _effect(self, action, amount, _operation):
            table = self._clock.table
            self._bids.put(amount, table.dot, table.seen) if action == "bid" else self._bids.drop(amount, table.seen)

        def _reset(self, _operation):
            self._bids.drop_all(self._clock.table.seen)

        def _join(self, other, join):
            self._bids.join(other._bids, join)

        def _dump(self, encoder):
            return self._bids.dump(encoder)

        def _load(self, plain, decoder):
            self._bids.load(plain, decoder, check)

    return OpenBids


class TypesOfPrograms(dict):
    """The table of types, in which `OpenBids` depends on the program that asks."""

    def __init__(self, shipped: dict[str, type]) -> None:
        super().__init__(shipped)
        self.bids: dict[str, type[Crdt]] = {}

    def get(self, name: str, default: type | None = None) -> type | None:
        return self.bids.get(_program.get(), default) if name == "OpenBids" else super().get(name, default)


class TypeStory(LossStory):
    """Replicas run different programs, change them, and need snapshots."""

    EXPECTED = (
        *LossStory.EXPECTED,
        *(f"{key} refused with {program}" for key in SPECIAL for program in (NO_ACTION, NO_TYPE)),
        *("snapshot for a lacking replica", "snapshot from a lacking replica"),
        *("checked read", "withdrawn", "other type refused", "deletion refused"),
    )

    episodes = 2

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.keys = [self.keys[0], *SPECIAL]
        self.programs: dict[Machine, str] = {}
        self.kinds[OUTER] = Kind(Crdt, lambda bids, token: bids.bid(token), set)
        self.kinds[NESTED] = Kind(
            ORMap,
            lambda lots, token: lots.update(token % 2, self.bids(), lambda bids: bids.bid(token)),
            lambda lots: set().union(*lots.values()),
        )

    def prepare(self, patch: pytest.MonkeyPatch, loop: VirtualLoop) -> None:
        super().prepare(patch, loop)
        module = import_module("crdts.crdt_type")
        self.types = TypesOfPrograms(module._types)
        patch.setattr(module, "_types", self.types)
        self.types.bids = {NO_ACTION: define_bids(["bid"]), WHOLE: define_bids(["bid", "withdraw"])}

    def bids(self) -> type[Crdt]:
        return self.types.bids[_program.get()]

    def at(self, machine: Machine) -> Node:
        _program.set(self.programs[machine])
        return machine.node

    def transport_of(self, machine: Machine) -> MemoryTransport:
        async def serve(connection: MemoryConnection) -> None:  # the task of the dialling node starts this one
            _program.set(program)
            await MemoryTransport.serve(transport, connection)

        transport, program = super().transport_of(machine), self.programs[machine]
        transport.serve = serve
        _program.set(program)
        return transport

    def weights(self) -> dict[Step, float]:
        special = {self.withdraw: 4, self.delete_key: 3, self.count: 2, self.deploy: 1, self.wipe: 1, self.relay: 2}
        return super().weights() | special | {self.add: 9}

    async def found(self) -> None:
        await super().found()
        programs = [WHOLE, self.random.choice(PROGRAMS[1:]), self.random.choice(PROGRAMS)]
        self.programs = dict(zip(self.machines, programs, strict=True))
        self.note("programs", None, programs)

    async def end(self) -> None:
        """Give all replicas the whole type. They must have kept what they could not read."""
        for machine in self.machines:
            await machine.stop()
            self.programs[machine] = WHOLE
        await self.recover()

    async def deploy(self, machine: Machine, _key: str) -> None:
        if machine is not self.machines[0]:
            await machine.stop(cleanly=True)
            self.programs[machine] = self.random.choice(PROGRAMS)
            self.note("deployed", machine, self.programs[machine])

    async def wipe(self, machine: Machine, key: str) -> None:
        before = self.happened["needs a snapshot"]
        await super().wipe(machine, key)
        if self.happened["needs a snapshot"] > before and self.programs[machine] != WHOLE:
            self.note("snapshot for a lacking replica", machine)

    async def relay(self, _machine: Machine, _key: str) -> None:
        """Give a replica an empty disk and the whole type. It reaches only a replica that may lack the type."""
        first, (relay, last) = self.machines[0], self.others(self.machines[0])
        await self.take(self.withdraw, first)
        await self.recover()
        await self.take(self.wipe, last)
        self.programs[last] = WHOLE
        self.separate([last], [first])
        self.separate([relay], [first])
        await last.start()
        await anyio.sleep(10)
        for key in self.keys:
            reader = f"{last.replica_id}, which learnt from a replica with {self.programs[relay]},"
            self.model.check(reader, key, await self.tokens_at(last, key), Promise.is_safe)
        if last.store.floor and self.programs[relay] != WHOLE:
            self.note("snapshot from a lacking replica", last)
        await last.stop()
        self.programs[last] = self.random.choice(PROGRAMS[1:])

    # Writing.

    def type_at(self, machine: Machine, key: str) -> type[Crdt]:
        return self.types.bids[self.programs[machine]] if key == OUTER else super().type_at(machine, key)

    async def able(self, machine: Machine, *programs: str) -> Machine:
        """Return this machine if it has one of some programs, or else the first one, which has the whole type."""
        machine = machine if self.programs[machine] in programs else self.machines[0]
        await machine.start()
        return machine

    async def add(self, machine: Machine, key: str, replicas: Replicas | None = None) -> Promise:
        writer = await self.able(machine, WHOLE, NO_ACTION) if key in SPECIAL else machine
        return await super().add(writer, key, replicas)

    async def delete(self, machine: Machine, key: str) -> None:
        await super().delete(await self.able(machine, WHOLE, NO_ACTION) if key == OUTER else machine, key)

    async def withdraw(self, machine: Machine, _key: str) -> None:
        key, machine = self.random.choice(SPECIAL), await self.able(machine, WHOLE)
        await self.add(machine, key)
        promise = self.model.begin(key)

        def withdraw(value: Crdt) -> None:
            if tokens := self.kinds[key].tokens(value.value):
                token = min(tokens)
                promise.removed.add(token)
                if key == OUTER:
                    value.withdraw(token)
                else:
                    value.update(token % 2, self.bids(), lambda bids: bids.withdraw(token))

        if (await self.update(machine, promise, withdraw)).is_safe() and promise.removed:
            self.note("withdrawn", machine)

    async def caught_up(self, machine: Machine, key: str) -> set[int] | None:
        """Give all replicas the same writes, and return the tokens of a key; None if a replica is away."""
        await self.reconnect()
        try:
            for each in (machine, self.machines[0], machine):
                await self.tokens_at(each, self.keys[0], "all")
        except QuorumTimeoutError:
            return None
        return await self.tokens_at(self.machines[0], key)

    async def delete_key(self, machine: Machine, _key: str) -> None:
        """Delete a key without naming its type. That must raise, or delete all of it."""
        key = self.random.choice(SPECIAL)
        if tokens := await self.caught_up(machine, key):
            promise, delete = self.model.begin(key), self.at(machine).replicator.delete
            promise.removed = tokens
            await self.promised(machine, promise, lambda replicas: delete(key, replicas=replicas), 1)
            if not promise.is_safe():
                self.model.promises.remove(promise)  # nothing may have been deleted
                self.note("deletion refused", machine, key)

    async def count(self, machine: Machine, _key: str) -> None:
        """Take the key for a counter, whose name would win against that of the real type."""
        if await self.caught_up(machine, OUTER):
            try:
                await self.at(machine).replicator.update(OUTER, GCounter, GCounter.increment)
            except REFUSALS:
                self.note("other type refused", machine)
            else:
                raise AssertionError(f"{machine.replica_id} with {self.programs[machine]} has given a key another type")

    # Reading.

    async def tokens_at(self, machine: Machine, key: str, replicas: Replicas = 1) -> set[int]:
        if key == OUTER and self.programs[machine] == NO_TYPE:
            value = await self.at(machine).replicator.find(key, replicas, timeout=3)
            return set() if value is None else set(value.value)
        return await super().tokens_at(machine, key, replicas)

    def readers_of(self, key: str) -> list[Machine]:
        return [machine for machine in self.machines if key not in SPECIAL or self.programs[machine] == WHOLE]

    async def check(self) -> None:
        await super().check()
        for key in SPECIAL:
            true = await self.tokens_at(self.machines[0], key)
            for machine in self.machines:
                reader = f"{machine.replica_id} with {self.programs[machine]}"
                try:
                    shown = await self.tokens_at(machine, key, "all")
                except REFUSALS as error:
                    reason = str(error)
                else:
                    assert shown == true, f"{reader} shows {sorted(shown)} for {key!r}, which is {sorted(true)}"
                    continue
                assert "OpenBids" in reason, f"{reader} does not name the type that it lacks: {reason}"
                self.note(f"{key} refused with {self.programs[machine]}", machine)
