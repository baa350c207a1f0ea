"""Several cores join and leave at once, with slow disks and links, while all of them write and read at a majority.

The members stay connected, directly or through others. The simulation checks each read; see `Checks.trusts_majorities`.
"""

from itertools import combinations
from random import Random

from replication import Settings
from replication.testing import NetworkFaults, Simulation
from replication.testing.simulated_replica import SimulatedReplica

SHAPES = ("mesh", "tree")
STEP_SECONDS = 0.1


class Deployment:
    """One run, which the seed and the shape decide. With `has_absent`, a further member is off all the time."""

    def __init__(self, seed: int, shape: str, *, has_absent: bool = False) -> None:
        self._random = random = Random(seed)
        self._old = [f"old-{number}" for number in range(random.choice([3, 3, 5]))]
        # An absent member makes each majority larger, so only more newcomers let two majorities miss each other.
        self._new = [f"new-{number}" for number in range(random.choice([0, 2, 2, 3, 4]) + 4 * has_absent)]
        self._leaving = self._old[random.randint(1 + has_absent, 3) :]  # those that stay are a majority
        self._absent = ["off"] * has_absent
        self._edges = list(combinations(self._old + self._new, 2)) if shape == "mesh" else self._tree()
        self._edges += [(self._old[0], name) for name in self._absent]
        self.simulation = Simulation(
            seed,
            self._edges,
            title=f"Deployment({seed}, {shape!r}, has_absent={has_absent})",
            settings=Settings(suspect_after_seconds=8, dead_after_seconds=20),  # the slow members stay alive
            faults=NetworkFaults(delay_seconds=(0.001, 0.01)),
            expected=len(self._old),
            trusts_stability=False,
        )
        self.simulation.checks.trusts_majorities = True
        self._have_asked_to_leave: set[str] = set()

    def run(self) -> None:
        simulation, random = self.simulation, self._random
        for name in self._old + self._absent:
            simulation.join(name)
        simulation.run_for(10)
        for name in self._absent:
            simulation.crash(name)
            simulation.run_for(random.uniform(5, 25))  # the others suspect it after 8 seconds
        self._slow_down_links()
        for replica in simulation.up:
            self._slow_down_disk(replica)
        joins_at, leaves_at, spread = random.uniform(1, 2), random.uniform(1, 4), random.choice([0, 0.5])
        for name in self._new:
            simulation.time.after(joins_at + spread * random.random(), self._join, name)
        for name in self._leaving:
            simulation.time.after(leaves_at + spread * random.random(), self._leave, name)
        for _ in range(60):
            self._call()
            simulation.run_for(STEP_SECONDS)
        self._finish()

    def _tree(self) -> list[tuple[str, str]]:
        """Return links in which only leaves of the tree leave, so that the others stay connected."""
        staying = [name for name in self._old if name not in self._leaving]
        edges = [(self._random.choice(staying[:place]), name) for place, name in enumerate(staying) if place]
        return edges + [(self._random.choice(staying), name) for name in self._leaving + self._new]

    def _slow_down_links(self) -> None:
        """Put the replicas at two sites, with a narrow link between them."""
        is_remote = {name: self._random.random() < 0.5 for name in self._old + self._new + self._absent}
        for one, other in self._edges:
            if is_remote[one] != is_remote[other]:
                self.simulation.network.rates |= {(one, other): 4000, (other, one): 4000}

    def _slow_down_disk(self, replica: SimulatedReplica) -> None:
        replica.commit_seconds = self._random.choice([(0.0, 0.0), (0.0, 0.0), (0.1, 0.4)])

    def _join(self, name: str) -> None:
        self._slow_down_disk(self.simulation.join(name))

    def _leave(self, name: str) -> None:
        replica = self.simulation.replicas[name]
        self._have_asked_to_leave.add(name)
        if not replica.is_idle:  # a node, too, first finishes its writes
            self.simulation.time.after(STEP_SECONDS, self._leave, name)
            return
        self.simulation.checks.removed.add(name)
        replica.do(replica.running.leave())

    def _call(self) -> None:
        """Let one replica write, and another one read."""
        simulation = self.simulation
        callers = list(filter(self._takes_calls, simulation.up))
        writer, reader = self._random.choice(callers), self._random.choice(callers)
        if writer.is_idle:
            log_id = writer.disk.log_id
            simulation.write_events(writer.replica_id, self._random.choice([1, 1, 2000]))
            simulation.wait_for(writer.replica_id, log_id, writer.disk.vector[log_id] + 1, "majority")
        simulation.ask(reader.replica_id, "majority")

    def _takes_calls(self, replica: SimulatedReplica) -> bool:
        """Return whether a replica stays, and has met the cluster: newcomers alone look like a first start."""
        has_met = self._old[0] in replica.running.member_logs()
        return has_met and replica.replica_id not in self._have_asked_to_leave

    def _finish(self) -> None:
        """Check that all calls end, and that all members have left that wanted to."""
        simulation = self.simulation
        staying = [each for each in simulation.up if each.replica_id not in self._leaving]
        for _ in range(60):
            if all(not each.waiting and each.running.fences.keys() == set(self._leaving) for each in staying):
                return
            for name in self._leaving:
                self._leave(name)  # as a node does, for the entries that have arrived since
            simulation.run_for(1)
        simulation.checks.fail("convergence", "a call or a leave has not ended")
