"""Random stories in which every value is written with `expires_after`, while nodes are killed and cut off.

A kill can fall before or after any commit. No value may then outlive its time:

* Whenever a replica shows a value, it has a time for it, and some call has asked for a time that late.
* A session that was logged out never returns, whatever other replicas renew meanwhile.
* After the last time has passed, the healed cluster has deleted every value, and not only hidden it.

The stories leave out what the manual does not promise: a deletion that is concurrent with a write on another replica.
All clocks are right; `clock_stories.py` has wrong ones.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count

import anyio
import anyio.lowlevel
import pytest

from calliope.stores.memory import MemoryStore
from crdts import ORSet
from replication import Replicator
from replication import node as node_module
from replication.keys.machinery import KeyMachinery
from tests.simulation.expiry_stories import DELETING_SECONDS, START
from tests.simulation.loss_stories import QUORUMS, REFUSALS, LossStory, Step
from tests.simulation.node_stories import Machine, VirtualLoop

CACHED = ("price 1", "price 2")
"""The keys that any replica writes again and again. A session is written once, and then only renewed."""

LIFETIMES = (0, 2, 15, 60)

TIMEOUT_SECONDS = 3


class TimedStory(LossStory):
    """Caches are filled and invalidated, and sessions are renewed and logged out.

    Attributes:
        latest: for each key, the latest time that a call can have set.
        logged_out: for each session, the replicas on which a logout has returned.
    """

    EXPECTED = (
        *("killed before a commit", "killed after a commit", "separated", "refused", "value with its time"),
        *("invalidated beside a write", "logged out", "renewed beside a logout", "deleted"),
    )

    episodes, steps = 2, 20

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.limits = {}  # no snapshots: they carry keys one by one, so their receiver can briefly lack a time
        self.clock_start = START
        self.latest = defaultdict[str, float](float)
        self.numbers = count()  # not `tokens`: a counter holds only 63 of those
        self.sessions: list[str] = []
        self.logged_out = defaultdict[str, set[str]](set)
        self.kill: tuple[Machine, str] | None = None

    def prepare(self, patch: pytest.MonkeyPatch, loop: VirtualLoop) -> None:
        async def append_or_die(store: MemoryStore, changes):
            self.kill_at("before", store)
            result = await append(store, changes)
            self.kill_at("after", store)
            return result

        super().prepare(patch, loop)
        append = MemoryStore.append_operations
        patch.setattr(MemoryStore, "append_operations", append_or_die)
        replicator = partial(KeyMachinery, wall_clock=lambda: int((self.clock_start + loop.now) * 1e6))
        patch.setattr(node_module, "KeyMachinery", replicator)

    def weights(self) -> dict[Step, float]:
        calls = {self.fill: 6, self.invalidate: 2, self.log_in: 3, self.renew: 3, self.log_out: 2}
        return calls | {self.wait: 3, self.cut: 2, self.heal: 2, self.stop: 1, self.reboot: 1}

    async def take(self, step: Step, machine: Machine, key: str = "") -> None:
        await super().take(step, machine, key)
        await machine.start()
        await self.check_times()

    # Kills.

    def kill_at(self, moment: str, store: MemoryStore) -> None:
        """End a node if its kill is planned for this moment of a commit."""
        if self.kill is not None and self.kill[0].store is store and self.kill[1] == moment:
            machine, self.kill = self.kill[0], None
            self.note(f"killed {moment} a commit", machine)
            machine.kill()

    async def call(self, machine: Machine, call: Callable[[Replicator], Awaitable[object]]) -> bool:
        """Make a call, perhaps with a kill at its first commit. Return whether it has returned."""
        self.kill = self.random.choice([None, None, None, (machine, "before"), (machine, "after")])
        try:
            await call(machine.node.replicator)
        except REFUSALS as error:
            self.note("refused", machine, type(error).__name__)
            return False
        finally:
            self.kill = None
            if machine.is_killed:
                await machine.stop()
        return machine.node is not None

    # Calls.

    async def write(self, keys: Replicator, key: str, change: Callable[[ORSet], object], seconds: float) -> None:
        token = next(self.numbers)
        options = {"replicas": self.random.choice(QUORUMS), "request_id": self.random.choice([None, str(token)])}

        def note_time(value: ORSet) -> None:
            self.latest[key] = max(self.latest[key], anyio.current_time() + seconds)
            change(value)

        await keys.update(key, ORSet, note_time, expires_after=seconds, timeout=TIMEOUT_SECONDS, **options)

    def adding(self) -> Callable[[ORSet], object]:
        return partial(ORSet.add, element=next(self.numbers))

    async def fill(self, machine: Machine, _key: str) -> None:
        key, seconds = self.random.choice(CACHED), self.random.choice(LIFETIMES)
        await self.call(machine, lambda keys: self.write(keys, key, self.adding(), seconds))

    async def invalidate(self, machine: Machine, _key: str) -> None:
        """Delete a new key while the same node writes it again."""
        key = f"stock {next(self.numbers)}"

        async def soon(call: Callable[[], Awaitable[object]]) -> None:
            for _ in range(self.random.randrange(4)):
                await anyio.lowlevel.checkpoint()
            with suppress(*REFUSALS):
                await call()

        async def both(keys: Replicator) -> None:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(soon, partial(keys.delete, key))
                tasks.start_soon(soon, partial(self.write, keys, key, self.adding(), 15))

        await self.call(machine, lambda keys: self.write(keys, key, self.adding(), 60))
        await machine.start()
        if await self.call(machine, both):
            self.note("invalidated beside a write", machine, key)

    async def log_in(self, machine: Machine, _key: str) -> None:
        self.sessions.append(key := f"session {next(self.numbers)}")
        await self.call(machine, lambda keys: self.write(keys, key, self.adding(), 60))

    async def renew(self, machine: Machine, _key: str) -> None:
        for key in self.sessions[-1:]:
            await self.call(machine, lambda keys, key=key: self.write(keys, key, lambda _: None, 60))

    async def log_out(self, machine: Machine, _key: str) -> None:
        """Log out on a replica that shows the session, and renew it on another that may not have heard of that."""

        async def end_session(keys: Replicator) -> None:
            await keys.delete(key)
            await keys.expire(key, 0)

        if not self.sessions or not await machine.node.replicator.find(key := self.sessions[-1]):
            return
        other = self.others(machine)[0]
        if self.random.random() < 0.5:
            self.separate([other], self.others(other))
        if await self.call(machine, end_session):
            self.logged_out[key].add(machine.replica_id)
            self.note("logged out", machine, key)
            await other.start()
            if await other.node.replicator.find(key):
                self.note("renewed beside a logout", other, key)
            await self.renew(other, key)

    # Checks.

    async def check_times(self, *, is_healed: bool = False) -> None:
        for machine in self.machines:
            if machine.node is None:
                continue
            keys, name = machine.node.replicator, machine.replica_id
            for key in self.latest:
                time = await keys.expiry(key)  # first: a time that passes between the two reads hides the value
                if await keys.find(key) is None:
                    continue
                time = time or await keys.expiry(key)  # both may have arrived between the two reads
                assert time is not None, f"{name} shows {key!r} without a time"
                assert time.timestamp() <= START + self.latest[key] + 0.001, f"{name} keeps {key!r} for too long"
                has_heard = self.logged_out[key] if is_healed else name in self.logged_out[key]
                assert not has_heard, f"{name} shows {key!r} after its logout"
                self.happened["value with its time"] += 1

    async def check(self) -> None:
        await super().check()
        await self.check_times(is_healed=True)

    async def end(self) -> None:
        await anyio.sleep(max(LIFETIMES) + DELETING_SECONDS)
        await self.recover()
        self.clock_start = 0  # such a clock hides nothing
        for key in self.latest:
            for machine in self.machines:
                assert await machine.node.replicator.find(key) is None, f"{machine.replica_id} has not deleted {key!r}"
            self.note("deleted", None, key)
