"""Random stories of replicas that delete keys and forget them as early as they can, whatever the others have seen.

Every change adds a token that no other change has. A removal or deletion removes the tokens that its replica shows. So
the story knows which tokens each key must have in the end, without any CRDT.
"""

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from random import Random
from typing import Any, NamedTuple

import anyio
from anyio.abc import TaskGroup

from calliope.errors import StorageFullError
from calliope.flow.clock import ManualClock
from crdts import (
    RGA,
    BoundedCounter,
    Crdt,
    GCounter,
    GSet,
    LWWMap,
    MVRegister,
    ORList,
    ORMap,
    ORSet,
    PNCounter,
    RWSet,
    Text,
    VersionVector,
)
from replication.errors import VersionNotKeptError
from replication.keys.machinery import KeyMachinery
from replication.keys.replicator import Replicator
from replication.keys.writes.tidying import ROUND_SECONDS, TURN_ROUNDS
from tests.unit.replication.keys.replicators import EVERYTHING, FaultyStore

TOKENS_MAX = 60
"""Each token is one bit of a counter."""


def bits(number: int) -> list[int]:
    return [token for token in range(number.bit_length()) if number >> token & 1]


def place(value: Any, token: int) -> int:
    return token * 7 % (len(value) + 1)


def add_and_move(items: RGA, token: int) -> None:
    items.insert(place(items, token), token)
    if token % 3 == 0:
        items.move(token % len(items), 0)


def add_to_title(note: ORMap, token: int) -> None:
    note.update("title", Text, lambda title: title.insert(place(title, token), chr(token + 48)))


class Kind(NamedTuple):
    """How a type holds tokens.

    Attributes:
        crdt_type: the type.
        add: adds a token.
        tokens: returns the tokens in a `value`.
        is_exact: whether exactly the tokens survive that no removal has seen. A moved item survives its deletion.
    """

    crdt_type: type[Crdt]
    add: Callable[[Any, int], object]
    tokens: Callable[[Any], list[int]]
    is_exact: bool = True


KINDS = [
    Kind(ORSet, ORSet.add, list),
    Kind(GSet, GSet.add, list),
    Kind(GCounter, lambda counter, token: counter.increment(1 << token), bits),
    Kind(PNCounter, lambda counter, token: counter.decrement(1 << token), lambda value: bits(-value)),
    Kind(BoundedCounter, lambda counter, token: counter.increment(1 << token), bits),
    Kind(LWWMap, lambda names, token: names.assign(token, "here"), list),
    Kind(MVRegister, MVRegister.assign, list, is_exact=False),
    Kind(
        Text, lambda text, token: text.insert(place(text, token), chr(token + 48)), lambda v: [ord(c) - 48 for c in v]
    ),
    Kind(RGA, add_and_move, list, is_exact=False),
    Kind(
        ORMap,
        lambda cart, token: cart.update(token % 2, PNCounter, lambda counter: counter.increment(1 << token)),
        lambda value: bits(sum(value.values())),
    ),
    Kind(RWSet, RWSet.add, list),
    Kind(
        ORMap,
        lambda board, token: board.update("tasks", RGA, lambda tasks: add_and_move(tasks, token)),
        lambda value: value.get("tasks", []),
        is_exact=False,
    ),
    Kind(ORMap, add_to_title, lambda value: [ord(character) - 48 for character in value.get("title", "")]),
    Kind(
        ORList,
        lambda items, token: items.insert(place(items, token), GSet, lambda item: item.add(token)),
        lambda value: [token for item in value for token in item],
    ),
]


class Replica:
    """A replicator that takes everything it holds for stable, and its cluster."""

    def __init__(self, name: str, tasks: TaskGroup) -> None:
        self.name, self._tasks = name, tasks
        self.store = FaultyStore()
        self.snapshot_cut: VersionVector | None = None
        self.copies: list[tuple[str, Crdt]] = []
        self.logs = count(1)

    @property
    def forgettable(self) -> VersionVector:
        return self.store.vector

    stable = VersionVector()

    async def start(self, *, new_log: bool = True, cached_keys_max: int = 100) -> None:
        if new_log:
            await self.store.use_log(f"{self.name}~{next(self.logs):02}")
        self.clock, self.copies = ManualClock(), []
        self.replicator = Replicator(
            KeyMachinery(
                self.store,
                self,
                clock=self.clock,
                wall_clock=lambda: 1,
                tidied=lambda: self.store.vector,
                garbage_bytes=0,
                forgetting=self,
                cached_keys_max=cached_keys_max,
            )
        )
        self._scope, self._ended = anyio.CancelScope(), anyio.Event()
        self._tasks.start_soon(self._run)

    async def _run(self) -> None:
        with self._scope:
            await self.replicator._machinery.run()
        self._ended.set()

    async def stop(self) -> None:
        self._scope.cancel()
        await self._ended.wait()

    async def rest(self, rounds: int) -> None:
        """Write a checkpoint, and then whatever is due within some rounds."""
        await self.replicator._keys.reach()
        await self.replicator._machinery._checkpoints._try(is_full=False)
        await self.clock.advance(ROUND_SECONDS * rounds)


class Story:
    """One story."""

    def __init__(self, seed: int, tasks: TaskGroup) -> None:
        self.random = random = Random(seed)
        self.tasks = tasks
        self.replicas = [Replica(name, tasks) for name in "abcd"[: random.randint(2, 4)]]
        self.kinds = {f"key {number}": random.choice(KINDS) for number in range(random.randint(1, 3))}
        self.added: dict[str, set[int]] = defaultdict(set)
        self.removed: dict[str, set[int]] = defaultdict(set)
        self.tokens = count()
        self.snapshot_takers: set[str] = set()
        self.told: list[str] = []

    async def tell(self, steps: int) -> None:
        for replica in self.replicas:
            await replica.start()
        await self.happen(steps)
        await self.converge()
        await self.check()
        for key in self.kinds:
            await Story.delete(self, self.replicas[-1], key)
        await self.converge()
        await self.check_nothing_is_left()
        for replica in self.replicas:
            await replica.stop()

    async def happen(self, steps: int) -> None:
        weights = [self.random.choice((0, 1, 1, 2)) * weight + least for _, weight, least in self.steps()]
        for _ in range(steps):
            [(step, _, _)] = self.random.choices(self.steps(), weights)
            await self.take(step, self.random.choice(self.replicas))

    def steps(self) -> list[tuple[Callable[..., Any], int, int]]:
        return STEPS

    async def take(self, step: Callable[..., Any], replica: Replica) -> None:
        key = self.random.choice(list(self.kinds))
        self.told.append(f"{replica.name} {step.__name__} {key}")
        await step(self, replica, key)

    async def add(self, replica: Replica, key: str) -> None:
        token, kind = next(self.tokens), self.kinds[key]
        if token < TOKENS_MAX:
            await replica.replicator.update(key, kind.crdt_type, lambda value: kind.add(value, token))
            self.added[key].add(token)

    async def look_back(self, replica: Replica, _key: str) -> None:
        """Ask for the version of a value that was read some time ago."""
        for key, value in replica.copies:
            with suppress(VersionNotKeptError):
                past = await replica.replicator.get_past(key, type(value), value.version)
                then, now = (set(self.kinds[key].tokens(each.value)) for each in (value, past))
                # A late writer's version can be the same before a deletion arrives and after it is forgotten.
                is_exact = self.kinds[key].is_exact and not self.snapshot_takers
                assert then - self.removed[key] <= now <= then or not is_exact, (past, value)

    async def delete(self, replica: Replica, key: str) -> None:
        kind, seen = self.kinds[key], []

        def clear(value: Crdt) -> None:
            seen[:] = kind.tokens(value.value)
            value.clear()

        await replica.replicator.update(key, kind.crdt_type, clear)
        self.removed[key].update(seen)

    async def get(self, replica: Replica, key: str) -> None:
        replica.copies.append((key, await replica.replicator.get(key, self.kinds[key].crdt_type)))

    async def submit(self, replica: Replica, _key: str) -> None:
        """Change a value that was read some time ago."""
        token = next(self.tokens)
        if replica.copies and token < TOKENS_MAX:
            key, value = replica.copies.pop(self.random.randrange(len(replica.copies)))
            kind, seen = self.kinds[key], []
            if self.random.random() < 0.3:
                seen = kind.tokens(value.value)
                value.clear()
            kind.add(value, token)
            await replica.replicator.update(key, value)
            self.added[key].add(token)
            self.removed[key].update(seen)

    async def rest(self, replica: Replica, _key: str) -> None:
        await replica.rest(self.random.choice((1, 3, 4 * TURN_ROUNDS)))

    async def compact(self, replica: Replica, _key: str) -> None:
        await replica.store.forget_operations(through=replica.store.checkpoint)

    async def restart(self, replica: Replica, _key: str) -> None:
        await replica.stop()
        await replica.start(new_log=self.random.random() < 0.3, cached_keys_max=self.random.choice((1, 100)))

    async def reboot(self, replica: Replica, key: str) -> None:
        await replica.stop()
        await replica.start(cached_keys_max=self.random.choice((1, 100)))
        await self.add(replica, key)

    async def commit_slowly(self, replica: Replica, key: str) -> None:
        """Receive entries while updates wait for their commit, which may fail."""

        async def change(step: Callable[..., Any]) -> None:
            with suppress(StorageFullError):
                await step(replica, key)

        replica.store.gate = anyio.Event()
        async with anyio.create_task_group() as updates:
            for _ in range(3):
                updates.start_soon(change, self.random.choice((self.add, self.add, self.delete)))
                await replica.clock.advance(ROUND_SECONDS)
                await self.receive(replica, key, is_by_log=True)
                await replica.replicator._keys.reach()
            replica.store.error = StorageFullError("full") if self.random.random() < 0.2 else None
            replica.store.gate.set()
        await replica.clock.advance(0)
        replica.store.error = None

    async def receive(self, replica: Replica, _key: str, *, is_by_log: bool = False) -> None:
        source = self.random.choice([other for other in self.replicas if other is not replica])
        self.told[-1] += f" from {source.name}"
        if replica.store.vector.descends(source.store.floor):
            page = await source.store.read_log(have=replica.store.vector, after=0, bytes_max=EVERYTHING)
            await replica.store.receive(page.entries[: self.random.choice((1, 2, None, None, None))])
        elif not is_by_log:
            await self.snapshot(source, replica, is_busy=self.random.random() < 0.5)

    async def snapshot(self, source: Replica, target: Replica, *, is_busy: bool) -> None:
        """Send a snapshot as the core does. Meanwhile the source may go on, and the target may start again."""
        cut, pages, after, is_complete = source.store.vector, [], "", False
        while not is_complete:
            if is_busy:
                await self.take(self.random.choice((type(self).add, type(self).delete, Story.rest, Story.rest)), source)
            states, after, is_complete = await source.replicator._machinery.export_states(after, 1)
            pages += [states] if states else []
        entries = (await source.store.read_log(have=cut, after=0, bytes_max=EVERYTHING)).entries
        target.snapshot_cut = cut
        self.snapshot_takers.add(target.name)
        if is_busy and self.random.random() < 0.3:
            for states in pages[: self.random.randint(0, len(pages))]:
                await target.replicator._machinery.merge_states(states)
            await self.take(Story.restart, target)
        async with anyio.create_task_group() as updates:
            for states in pages:
                if is_busy and self.random.random() < 0.3:
                    updates.start_soon(self.take, self.random.choice((type(self).add, type(self).delete)), target)
                    await target.clock.advance(0)
                await target.replicator._machinery.merge_states(states)
            lacking = [entry for entry in entries if entry.number > target.store.vector[entry.log_id]]
            await target.replicator._machinery.end_states()
            await target.store.receive(lacking, snapshot=cut)
            await target.replicator._machinery.install(cut)
            target.snapshot_cut = None

    async def converge(self) -> None:
        """Exchange everything, until no replica writes any more."""
        self.told.append("converge")
        for _ in range(20):
            before = [replica.store.vector for replica in self.replicas]
            for target in self.replicas:
                for source in self.replicas:
                    if not target.store.vector.descends(source.store.floor):
                        await self.snapshot(source, target, is_busy=False)
                    page = await source.store.read_log(have=target.store.vector, after=0, bytes_max=EVERYTHING)
                    await target.store.receive(page.entries)
                await target.rest(4 * TURN_ROUNDS + 1)
            if all(replica.store.vector == before[0] == vector for replica in self.replicas for vector in before):
                return
        raise AssertionError("the replicas never stop writing")

    async def check(self) -> None:
        names = [await replica.replicator.keys().run_collect() for replica in self.replicas]
        assert names == names[:1] * len(names)
        for key, kind in self.kinds.items():
            values = [await replica.replicator.get(key, kind.crdt_type) for replica in self.replicas]
            assert [value.value for value in values] == [values[0].value] * len(values), key
            tokens, wanted = sorted(kind.tokens(values[0].value)), sorted(self.added[key] - self.removed[key])
            if kind.is_exact:
                assert tokens == wanted, (key, tokens, wanted)
            assert key in names[0] or not tokens
            assert values == values[:1] * len(values), key
        for replica in self.replicas:
            assert not replica.replicator.quarantined or self.snapshot_takers
            for key in self.kinds:
                assert not (await replica.replicator._keys.look(key)).unread

    async def check_nothing_is_left(self) -> None:
        """Check that each deleted key is gone, unless it has a list or an ended log."""
        running = {replica.store.log_id for replica in self.replicas}
        for replica in self.replicas:
            assert await replica.replicator.keys().run_collect() == []
            for stored in await replica.store.states(limit=10):
                state = await replica.replicator._keys.look(stored.key)
                has_list = state.had_list or self.kinds[stored.key].crdt_type in (Text, RGA, ORList)
                assert has_list or state.entries.keys() - running, stored


STEPS = [
    (Story.add, 3, 1),
    (Story.delete, 1, 1),
    (Story.get, 1, 0),
    (Story.submit, 1, 0),
    (Story.look_back, 1, 0),
    (Story.rest, 2, 1),
    (Story.compact, 1, 0),
    (Story.restart, 1, 0),
    (Story.reboot, 1, 0),
    (Story.commit_slowly, 1, 0),
    (Story.receive, 3, 1),
]
"""What can happen, each with a weight that a story may drop or double, and a weight that it always has."""


async def tell(seed: int, steps: int = 40, story_type: type[Story] = Story) -> None:
    """Tell the story of a seed, and check its end."""
    async with anyio.create_task_group() as tasks:
        story = story_type(seed, tasks)
        try:
            await story.tell(steps)
        except Exception as error:
            kinds = {key: kind.crdt_type.__name__ for key, kind in story.kinds.items()}
            error.add_note("\n".join([f"seed {seed}: {kinds}", *story.told]))
            raise
