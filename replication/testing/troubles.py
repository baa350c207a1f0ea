"""The things that can happen in a random schedule: to users, to the network, to machines and to disks."""

from collections.abc import Callable
from itertools import accumulate
from random import Random
from typing import ClassVar, Literal

from replication.testing.backups import Backups
from replication.testing.network import Pair
from replication.testing.plan import Plan
from replication.testing.simulated_replica import SimulatedReplica
from replication.testing.simulation import Simulation
from replication.testing.values import Change


class Troubles:
    """Makes things happen, one after the other.

    Args:
        simulation: the simulated replicas.
        plan: says how often each kind of thing happens.
        random: the source of randomness.

    Attributes:
        late: the replicas that have not joined yet.
    """

    def __init__(self, simulation: Simulation, plan: Plan, random: Random) -> None:
        self.simulation = simulation
        self.plan = plan
        self._random = random
        self.late = plan.names[len(plan.names) - plan.late :]
        self._backups = Backups(simulation, random, are_cold=plan.checksum_ring is not None)
        self._unsettled: set[str] = set()
        self._names = list(plan.weights)
        self._summed_weights = list(accumulate(plan.weights.values()))

    def happen(self) -> None:
        """Let some time pass, and then let one thing happen."""
        self.simulation.run_for(self._random.expovariate(1 / self.plan.pause_seconds))
        self._actions[self._random.choices(self._names, cum_weights=self._summed_weights)[0]](self)

    # Choosing a replica -------------------------------------------------------------------------------------------

    def _one_that(self, is_meant: Callable[[SimulatedReplica], bool]) -> SimulatedReplica | None:
        meant = [replica for replica in self.simulation.replicas.values() if is_meant(replica)]
        return self._random.choice(meant) if meant else None

    def _do(
        self, act: Callable[[SimulatedReplica], None], is_meant: Callable[[SimulatedReplica], bool] = lambda _: True
    ) -> SimulatedReplica | None:
        replica = self._one_that(is_meant)
        if replica is not None:
            act(replica)
        return replica

    def _one_up(self) -> SimulatedReplica | None:
        return self._one_that(lambda replica: replica.core is not None)

    def _writer(self) -> SimulatedReplica | None:
        replica = self._one_that(lambda replica: replica.core is not None and replica.is_idle)
        return replica if replica is not None and self._may_write(replica) else None

    def _may_write(self, replica: SimulatedReplica) -> bool:
        """New and restored replicas may write only after all others know them, and they know everything stable."""
        name = replica.replica_id
        if not self.plan.is_cautious or name not in self._unsettled:
            return True
        others = [other for other in self.simulation.replicas.values() if other is not replica]
        for other in others:
            if other.core is None or not replica.disk.vector.descends(other.disk.vector):
                return False
            if not any(
                member.replica_id == name and replica.disk.vector.descends(member.vector)
                for member in other.core.members(other.now)
            ):
                return False
        self._unsettled.discard(name)
        return True

    def _write(self) -> None:
        replica = self._writer()
        if replica is None:
            return
        change = self._change()
        self.simulation.write(replica.replica_id, change)

    def _change(self) -> Change:
        random = self._random
        if self.plan.weights.get("tidy") and random.random() < 0.8:
            return self._change_with_removals()
        if not self.plan.has_crdts:
            return Change(f"key {random.randrange(9)}", "increment", random.choice([1, 1, 50, 400, 1500]))
        if random.random() < 0.5:
            return Change(f"visits {random.randrange(4)}", "increment", random.randrange(1, 9))
        action = random.choice(["add", "add", "remove"])
        return Change(f"cart {random.randrange(4)}", action, random.choice(["milk", "bread", "tea"]))

    def _change_with_removals(self) -> Change:
        random, name = self._random, self._random.choice(["milk", "bread", "tea"])
        key, actions, argument = random.choice(
            [
                ("sessions", ["log in", "log in", "log out"], name),
                ("products", ["put in", "put in", "put in", "take out"], name),
                ("note", ["type"], name),
                ("note", ["erase"], random.random()),
            ]
        )
        return Change(f"{key} {random.randrange(2)}", random.choice(actions), argument)

    def _tidy(self) -> None:
        """Forget what was removed from a key, mostly when everything is stable; but it may happen at any time."""
        replica = self._writer()
        key = self._change().key
        if replica is not None:
            is_stable = replica.running.stable.descends(replica.disk.vector)
            if is_stable or self._random.random() < 0.2:
                self.simulation.write(replica.replica_id, Change(key, "tidy", None))

    def _delete(self) -> None:
        replica = self._writer()
        if replica is not None:
            self.simulation.write(replica.replica_id, Change(self._change().key, "delete", None))

    def _write_events(self) -> None:
        replica = self._writer()
        if replica is not None:
            self.simulation.write_events(replica.replica_id, self._random.choice(self.plan.event_bytes))

    def _wait(self) -> None:
        replica = self._one_up()
        if replica is None or not replica.disk.vector:
            return
        log_id = self._random.choice(sorted(replica.disk.vector))
        number = self._random.randint(1, replica.disk.vector[log_id])
        self.simulation.wait_for(replica.replica_id, log_id, number, self._replicas())

    def _ask(self) -> None:
        replica = self._one_up()
        if replica is not None:
            self.simulation.ask(replica.replica_id, self._replicas())

    def _replicas(self) -> int | Literal["majority", "all"]:
        return self._random.choice([1, 2, "majority", "majority", "all"])

    def _compact(self) -> None:
        replica = self._one_up()
        if replica is not None:
            replica.compact()

    def _compact_all(self) -> None:
        """Compact a log as if the stable version were far too high."""
        self._do(lambda replica: replica.compact(replica.disk.vector), lambda replica: replica.is_up)

    def _cut(self) -> None:
        """Separate one replica from all others."""
        replica = self._one_up()
        for other in self.simulation.replicas:
            if replica is not None and other != replica.replica_id:
                self.simulation.network.block(replica.replica_id, other)
                self.simulation.network.block(other, replica.replica_id)

    def _one_way(self) -> None:
        self.simulation.network.block(*self._direction())

    def _stall(self) -> None:
        """Hold back the messages of one direction, as TCP does while it repeats a lost packet."""
        until = self.simulation.time.now + self._random.choice([0.3, 2.0, 8.0])
        self.simulation.network.stalled_until[self._direction()] = until

    def _delay(self) -> None:
        self._for_a_while(self.simulation.network.delays, self._random.choice([0.1, 0.5, 2.0]))

    def _thin(self) -> None:
        self._for_a_while(self.simulation.network.rates, self._random.choice([2_500, 25_000]))

    def _for_a_while(self, by_direction: dict[Pair, float], value: float) -> None:
        def end() -> None:
            by_direction.pop(direction, None)

        by_direction[direction := self._direction()] = value
        self.simulation.time.after(self._random.choice([2.0, 10.0]), end)

    def _direction(self) -> Pair:
        sender, receiver = self._random.sample(sorted(self.plan.names), 2)
        return sender, receiver

    def _part(self) -> None:
        """Divide the replicas into two groups."""
        group = {name for name in self.plan.names if self._random.random() < 0.5}
        for one in self.plan.names:
            for other in self.plan.names:
                if (one in group) != (other in group):
                    self.simulation.network.block(one, other)

    def _mend(self) -> None:
        self.simulation.network.heal()

    def _crash(self) -> None:
        replica = self._one_up()
        if replica is not None:
            self.simulation.crash(replica.replica_id)

    def _start(self) -> None:
        replica = self._one_that(lambda replica: not replica.is_up and not replica.disk.is_full)
        if replica is not None:
            self.simulation.start(replica.replica_id)

    def _mark(self) -> None:
        """Back up any replica; if stability is promised, only one that knows all others."""
        is_cautious = self.plan.is_cautious
        if not (is_cautious and self.late):
            self._do(self._backups.back_up, lambda replica: not is_cautious or self._knows_everybody(replica))

    def _restore(self) -> None:
        if (replica := self._do(self._backups.restore, self._backups.has_backup)) is not None:
            self._unsettled.add(replica.replica_id)

    def _roll_back(self) -> None:
        self._do(self._backups.roll_back, self._backups.has_backup)

    def _resume(self) -> None:
        self._do(self._backups.resume, self._backups.has_backup)

    def _clone(self) -> None:
        self._do(self._backups.clone)

    def _clone_with_mark(self) -> None:
        self._do(self._backups.clone_with_mark)

    def _switch(self) -> None:
        self._do(self._backups.switch, self._backups.has_clone)

    def _join_as_clone(self) -> None:
        if self.late and (original := self._one_that(lambda _: True)) is not None:
            self.simulation.join(self.late.pop(0), clone_of=original.replica_id)

    def _fill(self) -> None:
        replica = self._one_up()
        if replica is not None:
            replica.disk.is_full = True

    def _empty(self) -> None:
        replica = self._one_that(lambda replica: replica.disk.is_full)
        if replica is not None:
            replica.disk.is_full = False

    def _slow(self) -> None:
        replica = self._one_up()
        if replica is not None:
            replica.commit_seconds = (0.0, self._random.choice([0.0, 0.1, 1.0]))

    def _break(self) -> None:
        replica = self._one_up()
        if replica is not None:
            self.simulation.network.disconnect_all(replica.replica_id)

    def _join(self) -> None:
        """Let a new replica join; if stability is promised, only after the existing ones know one another."""
        if self.late and (not self.plan.is_cautious or self._all_are_met()):
            name = self.late.pop(0)
            self._unsettled.add(name)
            self.simulation.join(name)

    def _knows_everybody(self, replica: SimulatedReplica) -> bool:
        """Return whether a replica has stored all other replicas as members, except for those that were removed."""
        known = replica.disk.known_members | {replica.replica_id} | self.simulation.checks.removed
        return self.simulation.replicas.keys() <= known

    def _all_are_met(self) -> bool:
        removed = self.simulation.checks.removed
        return all(self._knows_everybody(r) for r in self.simulation.replicas.values() if r.replica_id not in removed)

    def _remove(self) -> None:
        """Remove a stopped replica that a running one knows. If it starts again, the others reject it."""
        removed = self.simulation.checks.removed
        gone = self._one_that(lambda replica: not replica.is_up and replica.replica_id not in removed)
        if gone is None or len(self.simulation.replicas) - len(removed) <= 2:
            return
        remover = self._one_that(
            lambda replica: replica.is_up and replica.replica_id not in removed and knows(replica, gone.replica_id)
        )
        if remover is not None:
            self.simulation.remove(remover.replica_id, gone.replica_id)

    _actions: ClassVar[dict[str, Callable[[Troubles], None]]] = {
        "write": _write,
        "events": _write_events,
        "wait": _wait,
        "ask": _ask,
        "compact": _compact,
        "cut": _cut,
        "one way": _one_way,
        "stall": _stall,
        "delay": _delay,
        "thin": _thin,
        "part": _part,
        "heal": _mend,
        "crash": _crash,
        "start": _start,
        "mark": _mark,
        "restore": _restore,
        "roll back": _roll_back,
        "resume": _resume,
        "clone": _clone,
        "clone with mark": _clone_with_mark,
        "switch": _switch,
        "join as clone": _join_as_clone,
        "delete": _delete,
        "compact all": _compact_all,
        "fill": _fill,
        "empty": _empty,
        "slow": _slow,
        "break": _break,
        "join": _join,
        "remove": _remove,
        "tidy": _tidy,
    }


def knows(replica: SimulatedReplica, other: str) -> bool:
    """Return whether another replica is a member from one replica's point of view."""
    return any(
        member.replica_id == other and member.state != "removed" for member in replica.running.members(replica.now)
    )
