"""Random stories in which keys get times, and the times are renewed or cancelled; see `loss_stories.py`.

All clocks are right; `clock_stories.py` has wrong ones. A replica may hide a key or refuse an update at any time. But a
healed cluster shows each key whose time was moved at a majority, and has deleted each key whose time has passed.
"""

from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import NamedTuple

import anyio
import pytest

from replication import VersionToken
from replication import node as node_module
from replication.core.agreement import Replicas
from replication.keys.machinery import KeyMachinery
from tests.simulation.acknowledged import Promise, majority_of
from tests.simulation.loss_stories import LossStory, Step, holds
from tests.simulation.node_stories import KEYS, NAMES, Machine, VirtualLoop, restored

START = 1_800_000_000
DAY = 24 * 3600
DELETING_SECONDS = 100
"""A healed cluster deletes a key within this time after its end, also without the replica that set the time."""


class Time(NamedTuple):
    """A call of `expire`. Its promise has no copies unless a majority had it before an earlier time came."""

    end: float
    promise: Promise


@dataclass
class Lease:
    """A key, its first write, and the times that it was given."""

    key: str
    first: Promise
    times: list[Time] = field(default_factory=list)
    version: VersionToken | None = None  # of the last time
    afterwards: list[Promise] = field(default_factory=list)  # writes by replicas that knew that it had ended

    def ends(self) -> list[float]:
        """Return the times that may count: the last safe one, and those after it."""
        ends = [inf]
        for end, promise in self.times:
            ends = [end] if promise.is_safe() else [*ends, end]
        return ends


class ExpiryStory(LossStory):
    """Times are renewed and cancelled while a replica is away. That replica then updates the key."""

    EXPECTED = (
        *LossStory.EXPECTED,
        *(
            "renewed",
            "cancelled",
            "late update",
            "restored alone",
            "outlived its first time",
            "deleted",
            "write_without",
        ),
    )

    episodes = 2

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.leases: list[Lease] = []
        self.clock_start = START

    def prepare(self, patch: pytest.MonkeyPatch, loop: VirtualLoop) -> None:
        super().prepare(patch, loop)
        replicator = partial(KeyMachinery, wall_clock=lambda: int((self.clock_start + loop.now) * 1e6), **self.limits)
        patch.setattr(node_module, "KeyMachinery", replicator)

    def weights(self) -> dict[Step, float]:
        times = {self.lease: 3, self.renew: 3, self.touch: 3, self.miss_a_renewal: 4, self.write_without: 2}
        return super().weights() | times | {self.wipe: 0.5}

    async def found(self) -> None:
        """Begin with three replicas, or with one that is restored to the time when it was alone."""
        if self.random.random() < 0.6:
            await super().found()
            return
        first = self.new_machine([])
        await self.take(self.lease, first)
        await self.take(self.back_up, first)
        for size in (1, 2):
            await self.new_machine(NAMES[:size]).start()
        await first.start()
        await anyio.sleep(4)
        await self.move(self.random.choice(self.machines), self.leases[0], None)
        await self.recover()
        await anyio.sleep(15)
        self.separate([first], self.others(first))
        for step in (self.restore, self.wait, self.touch):
            await self.take(step, first)
        self.note("restored alone", first)

    async def restore(self, machine: Machine, key: str) -> None:
        """Restore a backup, not a disk image: after that, a majority can miss a renewal like any other write."""
        await super().restore(machine, key)
        if machine.backups:
            machine.store = await restored(machine.store)

    async def write_without(self, machine: Machine, _key: str) -> None:
        """Update an expired key while a member is off, and another one has restarted."""
        await self.recover()
        lease = await self.lease(self.random.choice(self.machines), "")
        await machine.stop()
        await anyio.sleep(lease.times[0].end - anyio.current_time() + 1)
        await self.take(self.random.choice([self.stop, self.reboot]), restarted := self.others(machine)[0])
        await restarted.start()
        await anyio.sleep(1)
        lease.afterwards.append(await self.add(self.others(machine)[0], lease.key, 1))
        assert lease.afterwards[-1].is_safe(), "a majority refuses to write an expired key"

    async def lease(self, machine: Machine, _key: str) -> Lease:
        key = f"lease {next(self.tokens)}"
        self.kinds[key] = KEYS["set"]
        lease = Lease(key, await self.add(machine, key, "majority"))
        self.leases.append(lease)
        await self.set_time(machine, lease, self.random.choice([15, 25]))
        return lease

    async def set_time(self, machine: Machine, lease: Lease, seconds: float | None) -> bool:
        async def expire(replicas: Replicas) -> None:
            lease.version = None
            lease.version = await self.at(machine).replicator.expire(lease.key, seconds)
            await self.at(machine).wait_until_held(replicas, timeout=3)

        deadline, end = min(lease.ends()), anyio.current_time() + (seconds or inf)
        self.note("expire", machine, f"{lease.key} after {seconds}")
        promise = await self.promised(machine, self.model.begin(lease.key), expire, "majority")
        if promise.copies < majority_of(len(self.machines)) or anyio.current_time() >= deadline:
            promise.copies = 0
        lease.times.append(Time(end, promise))
        return promise.is_safe()

    async def move(self, machine: Machine, lease: Lease, seconds: float | None) -> None:
        """Give a key another time, if it has not expired and this replica shows it."""
        is_running = min(lease.ends()) > anyio.current_time() + 1
        is_shown = is_running and lease.first.added & await self.tokens_at(machine, lease.key)
        if is_shown and await self.set_time(machine, lease, seconds):
            self.note("renewed" if seconds else "cancelled", machine, lease.key)

    async def renew(self, machine: Machine, _key: str) -> None:
        if self.leases:
            await self.move(machine, self.random.choice(self.leases[-3:]), self.random.choice([None, DAY, 30]))

    async def touch(self, machine: Machine, key: str) -> None:
        """Update this key if it has or had a time, or else any such key."""
        if leases := [each for each in self.leases if each.key == key] or self.leases:
            lease = self.random.choice(leases)
            has_ended = max(lease.ends()) < anyio.current_time() and lease.version and holds(machine, lease.version)
            promise = await self.add(machine, lease.key)
            if has_ended:
                lease.afterwards.append(promise)

    async def miss_a_renewal(self, machine: Machine, _key: str) -> None:
        """Keep a renewal from a replica until the old time has passed, and let that replica update the key."""
        await self.reconnect()
        lease = await self.lease(self.random.choice(self.machines), "")
        await anyio.sleep(1)
        absence = self.random.choice([self.cut, self.cut, self.stop, self.reboot, self.back_up])
        await self.take(absence, machine)
        if absence == self.back_up:
            await machine.start()
        await self.move(self.others(machine)[0], lease, self.random.choice([None, DAY]))
        if absence == self.back_up:
            await self.take(self.restore, machine)
        await anyio.sleep(lease.times[0].end - anyio.current_time() + self.random.choice([1, 1, 75]))
        await self.take(self.touch, machine, lease.key)
        self.note("late update", machine)

    async def check(self) -> None:
        await super().check()
        for lease in self.leases:
            for machine in self.machines:
                shown = await self.tokens_at(machine, lease.key)
                is_running = min(lease.ends()) > anyio.current_time()
                due = list(filter(Promise.is_safe, self.model.promises if is_running else lease.afterwards))
                self.model.check(f"after healing, {machine.replica_id}", lease.key, shown, due.__contains__)
            if is_running and lease.first.is_safe() and lease.times[0].end < anyio.current_time():
                self.note("outlived its first time", None, lease.key)

    async def end(self) -> None:
        """Check that expired keys are deleted, and not only hidden."""
        ended = [lease for lease in self.leases if max(lease.ends()) < anyio.current_time()]
        await anyio.sleep(DELETING_SECONDS)
        await self.recover()
        self.clock_start = 0  # such a clock hides nothing
        for lease in ended:
            for machine in self.machines:
                kept = lease.first.added & await self.tokens_at(machine, lease.key)
                assert not kept, f"{machine.replica_id} has not deleted {lease.key!r}, which has expired"
            self.note("deleted", None, lease.key)
