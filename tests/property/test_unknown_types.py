"""A replica that cannot read some keys is the only path between two that can. Nothing acknowledged is lost.

The stories are those of `forgetting_stories.py`: snapshots, checkpoints, compaction, restarts, tidying and forgetting.
"""

from contextlib import suppress
from inspect import iscoroutinefunction

import pytest

from crdts import GCounter, ORList, ORMap, Text
from replication import UnreadableKeyError
from replication.keys.states import key_state
from replication.keys.states.key_writers import KeyWriters
from replication.keys.writes.tidying import TURN_ROUNDS
from tests.property.forgetting_stories import KINDS, Kind, Replica, Story, tell
from tests.unit.replication.keys.bids import BIDS, NAME, release, use_releases
from tests.unit.replication.keys.replicators import EVERYTHING

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture(autouse=True)
def releases(monkeypatch):
    use_releases(monkeypatch)


class Program:
    """A replicator whose calls run with one release of the application."""

    def __init__(self, replicator, number):
        self._replicator, self._number = replicator, number

    def __getattr__(self, name):
        found = getattr(self._replicator, name)
        if name == "_machinery":
            return Program(found, self._number)

        async def call(*arguments, **named):
            arguments = [BIDS[self._number] if each is BIDS[3] else each for each in arguments]
            with release(self._number):
                return await found(*arguments, **named)

        return call if iscoroutinefunction(found) else found


class Relay(Replica):
    release = 3

    async def start(self, **options):
        with release(self.release):
            await super().start(**options)
        self.replicator = Program(self.replicator, self.release)

    async def rest(self, rounds):
        with release(self.release):
            await super().rest(rounds)


def bid(lot, token):
    lot.bid(token)
    if token % 2 == 0 and "withdraw" in lot._actions:
        lot.bid(-1)
        lot.withdraw(-1)


def add_to_map(lots, token):
    """Make changes that every release can read, and others."""
    if token % 2:
        lots.update("count", GCounter, lambda count: count.increment(1 << token))
    else:
        lots.update("inner", ORMap, lambda inner: inner.update("lot", current(), lambda lot: bid(lot, token)))
    if token % 5 == 0:
        lots.update("title", Text, lambda title: (title.insert(0, "ab"), title.delete(0)))


def current():
    return key_state.known_type(NAME)


def tokens_in_map(value):
    count = value.get("count", 0)
    return [*value.get("inner", {}).get("lot", ()), *(bit for bit in range(count.bit_length()) if count >> bit & 1)]


BID_KINDS = [
    Kind(BIDS[3], bid, list),
    Kind(ORMap, add_to_map, tokens_in_map),
    Kind(
        ORList,
        lambda items, token: items.insert(0, current(), lambda lot: bid(lot, token)),
        lambda value: [token for item in value for token in item],
    ),
]


class RelayStory(Story):
    """Replicas a and c reach each other only through b, which has an earlier release until the end."""

    def __init__(self, seed, tasks):
        super().__init__(seed, tasks)
        self.relay = Relay("b", tasks)
        self.relay.release = seed % 3
        self.replicas = [Replica("a", tasks), self.relay, Replica("c", tasks)]
        self.kinds = {"lot": self.random.choice(BID_KINDS), "other": self.random.choice([*BID_KINDS, *KINDS])}

    async def take(self, step, replica):
        if replica is not self.relay:
            await super().take(step, replica)
            return
        with release(self.relay.release):
            await super().take(step, replica)

    async def add(self, replica, key):
        await self._unless_unreadable(super().add, replica, key)

    async def delete(self, replica, key):
        await self._unless_unreadable(super().delete, replica, key)

    async def withdraw(self, replica, key):
        """Remove a token of any writer with the action that the first release lacks."""
        if replica is not self.relay and self.kinds[key] is BID_KINDS[0]:
            tokens = sorted((await replica.replicator.get(key, BIDS[3])).value)[:1]
            await replica.replicator.update(key, BIDS[3], lambda lot: [*map(lot.withdraw, tokens)])
            self.removed[key].update(tokens)

    async def _unless_unreadable(self, step, replica, key):
        if replica is not self.relay:
            with release(3):
                await step(replica, key)
        elif self.relay.release or self.kinds[key] not in BID_KINDS:
            with suppress(UnreadableKeyError):
                await step(replica, key)

    async def read(self, replica, key):
        """What the relay shows is what the newest release would show in its place."""
        await self.relay.replicator.checkpoint()
        kind = self.kinds[key]
        try:
            shown = await self.relay.replicator.find(key)
        except UnreadableKeyError:
            assert kind in BID_KINDS
            return
        stored = await self.relay.store.load_state(key)
        with release(3):
            state = None if stored is None or stored.is_absent else key_state.KeyState.load(key, "z~01", stored)
        assert (shown is not None) == (state is not None and state.is_listed)
        assert shown is None or shown.value == state.current.shown.value

    def steps(self):
        this = type(self)
        return [
            (this.add, 3, 2),
            (this.delete, 1, 1),
            (this.withdraw, 1, 1),
            (this.read, 1, 1),
            (this.rest, 2, 1),
            (this.compact, 2, 1),
            (this.restart, 1, 0),
            (this.reboot, 1, 0),
            (this.receive, 4, 3),
        ]

    async def receive(self, replica, _key):
        source = self.random.choice(self.replicas[::2]) if replica is self.relay else self.relay
        self.told[-1] += f" from {source.name}"
        await self._pass(source, replica, self.random.choice((1, 2, None, None)), is_busy=self.random.random() < 0.3)

    async def _pass(self, source, target, most=None, *, is_busy=False):
        with release(3):
            if not target.store.vector.descends(source.store.floor):
                await self.snapshot(source, target, is_busy=is_busy)
            page = await source.store.read_log(have=target.store.vector, after=0, bytes_max=EVERYTHING)
            await target.store.receive(page.entries[:most])

    async def converge(self):
        """Let a and c become equal through the relay, and only then upgrade it."""
        if self.relay.release < 3:
            self.told.append("converge through b")
            a, b, c = self.replicas
            for _ in range(20):
                for source, target in ((a, b), (b, c), (c, b), (b, a)):
                    await self._pass(source, target)
                    await target.rest(4 * TURN_ROUNDS + 1)
                if a.store.vector == b.store.vector == c.store.vector:
                    break
            self.replicas = [a, c]
            self.snapshot_takers.add("b")
            await self.check()
            self.replicas = [a, b, c]
            await b.stop()
            b.release = 3
            await b.start(new_log=False)
        await super().converge()


async def test_short_stories():
    for seed in range(6):
        await tell(seed, 50, RelayStory)


@pytest.mark.soak(seconds=30)
@pytest.mark.release_check
async def test_many_stories():
    for seed in range(1_000, 1_300):
        await tell(seed, 80, RelayStory)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "planted"),
    [
        pytest.param(key_state, "newest", lambda parts: parts[-1:], id="one state replaces a concurrent one"),
        pytest.param(key_state.KeyState, "check_readable", lambda *_: None, id="the readable part is shown"),
        pytest.param(KeyWriters, "opaque_of", lambda *_: [], id="operations apply beside a state"),
    ],
)
async def test_a_planted_bug_is_found(monkeypatch, owner, name, planted):
    async def tell_some():
        for seed in range(1_000):
            await tell(seed, 60, RelayStory)

    monkeypatch.setattr(owner, name, planted)
    with pytest.RaisesGroup(AssertionError, flatten_subgroups=True, allow_unwrapped=True):
        await tell_some()
