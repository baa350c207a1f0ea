"""Random schedules: a seed decides what goes wrong; then everything is repaired, and all replicas must become equal."""

from collections.abc import Callable
from dataclasses import dataclass
from math import ceil
from random import Random
from statistics import fmean

from replication.core.replica import ReplicaCore
from replication.testing.disk import Disk
from replication.testing.network import NetworkFaults, topology
from replication.testing.plan import Plan, draw
from replication.testing.simulated_replica import NO_MARK, Image
from replication.testing.simulation import Simulation
from replication.testing.troubles import Troubles, knows
from replication.testing.values import AppliedOperations, CrdtValues, Values

ROUNDS_MAX = 60
"""The number of gossip rounds within which all replicas must become equal after everything is repaired. Each entry adds
two more rounds, because with the smallest windows and queues only one entry is sent in each round."""

QUIET_ROUNDS = 4
"""The number of further rounds in which equal replicas are watched."""


@dataclass(frozen=True, slots=True)
class Report:
    """The result of a schedule.

    Attributes:
        seed: its seed.
        trace_hash: equal for equal runs.
        seconds: the duration in virtual time.
        steps: the number of actions that were run.
        entries: the number of log entries that were written.
        agreements: how often a user got the requested quorum.
        rounds: the number of gossip rounds until all replicas were equal.
        repaired: the number of replicas that were removed or emptied because of a fork.
    """

    seed: int
    trace_hash: str
    seconds: float
    steps: int
    entries: int
    agreements: int
    rounds: int
    repaired: int = 0


class Schedule:
    """One random run: first things go wrong, then everything is repaired.

    Args:
        seed: decides everything.
        draw_plan: chooses from the seed how often things go wrong.
        core_type: the protocol; pass another one to see it fail.
        disk_type: the disk; pass another one to see it fail.
        is_detailed: whether the hash of the trace includes the bytes of all messages.
        show: called with each line of the trace immediately; for example `print`.
    """

    def __init__(
        self,
        seed: int,
        *,
        draw_plan: Callable[[int], Plan] = draw,
        core_type: Callable[..., ReplicaCore] = ReplicaCore,
        disk_type: Callable[[Callable[[], Values]], Disk] = Disk,
        is_detailed: bool = False,
        show: Callable[[str], object] | None = None,
    ) -> None:
        self.seed = seed
        self.plan = plan = draw_plan(seed)
        random = Random(f"schedule {seed}")
        self.simulation = Simulation(
            seed,
            topology(plan.shape, plan.names, random),
            title=f"schedule {seed}" if draw_plan is draw else f"schedule {seed} by {draw_plan.__name__}",
            settings=plan.settings,
            faults=plan.faults,
            commit_seconds=plan.commit_seconds,
            expected=len(plan.names) - plan.late,
            skew=plan.skew,
            make_values=CrdtValues if plan.has_crdts else AppliedOperations,
            core_type=core_type,
            disk_type=disk_type,
            trusts_stability=plan.is_cautious,
            marks_sent=plan.marks_sent,
            collects_eagerly=plan.collects_eagerly,
            checksum_ring=plan.checksum_ring,
            is_detailed=is_detailed,
            show=show,
        )
        self._troubles = Troubles(self.simulation, plan, random)

    def run(self) -> Report:
        """Let things go wrong, repair everything, and wait until all replicas are equal.

        Raises:
            SimulationError: a promise was broken; the message names the seed.
        """
        simulation, plan = self.simulation, self.plan
        for name in plan.names[: len(plan.names) - plan.late]:
            simulation.join(name)
        while simulation.time.now < plan.seconds:
            self._troubles.happen()
        self._heal()
        rounds = self._converge()
        if self._troubles.late:
            while self._troubles.late:
                simulation.join(self._troubles.late.pop(0))
            rounds += self._converge()
        repaired = self._repair_forks() if simulation.checks.forked_logs else 0
        return Report(
            self.seed,
            simulation.trace.hash,
            simulation.time.now,
            simulation.time.steps,
            simulation.checks.everything_ever_written(),
            simulation.checks.agreements,
            rounds,
            repaired,
        )

    def _heal(self) -> None:
        simulation, faults = self.simulation, self.simulation.network.faults
        simulation.network.faults = NetworkFaults(
            faults.delay_seconds, ordered=faults.ordered, bytes_per_second=faults.bytes_per_second
        )
        simulation.network.heal()
        for replica in simulation.replicas.values():
            replica.disk.is_full = False
            replica.commit_seconds = self.plan.commit_seconds
            if not replica.is_up and replica.replica_id not in simulation.checks.removed:
                simulation.start(replica.replica_id)
        for gone in sorted(simulation.checks.removed):  # the remover may have crashed before the removal was durable
            for remover in simulation.up:
                if remover.replica_id not in simulation.checks.removed and knows(remover, gone):
                    simulation.remove(remover.replica_id, gone)
        if simulation.checks.removed:  # some replicas may have been reachable only through a removed one
            simulation.connect_all([name for name in self.plan.names if name not in simulation.checks.removed])

    def _converge(self) -> int:
        simulation = self.simulation
        interval = self.plan.settings.gossip_interval_seconds
        rounds_max = self._rounds_max()
        for rounds in range(1, rounds_max + 1):  # noqa: B007 - used below
            simulation.run_for(interval)
            if self._is_over() and not self._differences():
                simulation.run_for(interval * QUIET_ROUNDS)
                # The report of a fork ends late if a restore has removed one branch. Only then do replicas catch up.
                if not (simulation.checks.forked_logs and self._differences()):
                    break
        repetition = simulation.repetitions()
        if repetition:
            simulation.checks.fail("exactly once", repetition)
        if simulation.checks.forked_logs and (difference := self._differences()):
            simulation.checks.fail("forks", f"no fork is reported {rounds} rounds after the repair, but {difference}")
        if simulation.checks.forked_logs:
            return rounds
        problem = simulation.differences() or self._unanswered() or simulation.losses()
        if problem:
            simulation.checks.fail("convergence", f"{rounds} rounds after everything was repaired, {problem}")
        return rounds

    def _rounds_max(self) -> int:
        plan, entry_count = self.plan, self.simulation.checks.everything_ever_written()
        seconds = 0.0
        if plan.faults.bytes_per_second is not None:  # each entry may have to cross a slow link, in its own round trip
            seconds = fmean(plan.event_bytes) / plan.faults.bytes_per_second + 2 * plan.faults.delay_seconds[1]
        return ROUNDS_MAX + ceil(entry_count * (2 + seconds / plan.settings.gossip_interval_seconds))

    def _repair_forks(self) -> int:
        """Keep the side of the first replica. Remove or empty each other replica, and return how many there were."""
        simulation, checks = self.simulation, self.simulation.checks
        for replica in simulation.up:
            if replica.replica_id in checks.removed:
                simulation.crash(replica.replica_id)
        simulation.connect_all([replica.replica_id for replica in simulation.up])
        self._converge()
        kept, *others = simulation.up
        losers = [other for other in others if other.replica_id in kept.running.forks]
        random = Random(f"repair {self.seed}")
        removed = [loser for loser in losers if random.random() < 0.5]
        for loser in removed:
            simulation.remove(kept.replica_id, loser.replica_id)
        self._run_until(
            lambda: " ".join(f"{one.replica_id} is not told" for one in removed if not one.running.is_removed)
        )
        for loser in losers:
            simulation.crash(loser.replica_id)
        for loser in losers:
            if loser not in removed:
                simulation.move(loser.replica_id, Image(0, NO_MARK))
                simulation.start(loser.replica_id)
        self._run_until(lambda: simulation.differences() or simulation.reports())
        return len(losers)

    def _run_until(self, problem: Callable[[], str]) -> None:
        simulation = self.simulation
        for _ in range(self._rounds_max()):
            if not problem():
                return
            simulation.run_for(self.plan.settings.gossip_interval_seconds)
        simulation.checks.fail("forks", f"after the repair of a fork, {problem()}")

    def _differences(self) -> str:
        simulation = self.simulation
        return simulation.silent_differences() if simulation.checks.forked_logs else simulation.differences()

    def _is_over(self) -> bool:
        return all(replica.is_idle for replica in self.simulation.up) and not self._unanswered()

    def _unanswered(self) -> str:
        """Return the open waits. Before all replicas have joined, and after a fork, a quorum can be out of reach."""
        checks = self.simulation.checks
        if self._troubles.late or checks.forked_logs:
            return ""
        for replica in self.simulation.up:
            tokens = [token for token in replica.waiting if (replica.replica_id, token) not in checks.overtaken]
            if tokens and replica.replica_id not in checks.removed:
                return f"{replica.replica_id} still waits for {sorted(map(str, tokens))}"
        return ""
