"""`Scenario`: a readable script of what happens to some replicas, checked at every step."""

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from replication.core.agreement import Replicas
from replication.core.replica import ReplicaCore
from replication.core.settings import Settings
from replication.testing.disk import Disk
from replication.testing.network import NetworkFaults, topology
from replication.testing.simulated_replica import SimulatedReplica
from replication.testing.simulation import Simulation
from replication.testing.values import Change, CrdtValues, Values
from replication.testing.virtual_time import SkewedClock

CONVERGED_WITHIN_ROUNDS = 60
"""The number of gossip rounds within which connected replicas must become equal, in `converge`."""


class Scenario:
    """Replicas that follow a script, in virtual time. Each step is checked as in a random schedule.

    Keys hold an `ORSet`, changed by `add` and `take_out`, or a `GCounter`, changed by `count`.

    Args:
        replicas: the replicas at the start.
        newcomers: the replicas that may `join` later.
        shape: which replicas are connected: "mesh", "ring", "line" or "star", of replicas and newcomers in this order.
        seed: decides delays and the random choices of the protocol.
        settings: the settings of the cores.
        faults: what goes wrong with messages.
        clock_rates: the speed of clocks that are too fast or too slow, by replica.
        core_type: the protocol; pass another one to see it fail.
        disk_type: the disk; pass another one to see it fail.

    Attributes:
        simulation: runs the replicas.
    """

    def __init__(
        self,
        *replicas: str,
        newcomers: Sequence[str] = (),
        shape: str = "mesh",
        seed: int = 1,
        settings: Settings | None = None,
        faults: NetworkFaults | None = None,
        clock_rates: dict[str, float] | None = None,
        core_type: Callable[..., ReplicaCore] = ReplicaCore,
        disk_type: Callable[[Callable[[], Values]], Disk] = Disk,
    ) -> None:
        self._settings = settings or Settings()
        self.simulation = simulation = Simulation(
            seed,
            topology(shape, [*replicas, *newcomers]),
            title=f"scenario with seed {seed}",
            settings=self._settings,
            faults=faults,
            expected=len(replicas),
            make_values=CrdtValues,
            core_type=core_type,
            disk_type=disk_type,
        )
        for name in replicas:
            simulation.join(name)
        for name, rate in (clock_rates or {}).items():
            simulation.replicas[name].clock = SkewedClock(rate)

    # Time ---------------------------------------------------------------------------------------------------------

    def run_for(self, seconds: float) -> None:
        """Let time pass.

        Raises:
            SimulationError: a promise was broken.
        """
        self.simulation.run_for(seconds)

    def converge(self) -> int:
        """Let time pass until all running replicas hold the same, and return the number of gossip rounds this took.

        Raises:
            SimulationError: a promise was broken, or they are not equal after 60 rounds.
        """
        simulation = self.simulation
        rounds = 0
        while not rounds or not all(replica.is_idle for replica in simulation.up) or simulation.differences():
            if rounds == CONVERGED_WITHIN_ROUNDS:
                simulation.checks.fail("convergence", f"{rounds} rounds later {simulation.differences()}")
            simulation.run_for(self._settings.gossip_interval_seconds)
            rounds += 1
        return rounds

    # What users do ------------------------------------------------------------------------------------------------

    def add(self, replica_id: str, key: str, element: str) -> None:
        """Add an element to a set. It is durable when this returns, unless the disk is full."""
        self._write(replica_id, Change(key, "add", element))

    def take_out(self, replica_id: str, key: str, element: str) -> None:
        """Remove an element from a set."""
        self._write(replica_id, Change(key, "remove", element))

    def count(self, replica_id: str, key: str, amount: int = 1) -> None:
        """Increase a counter."""
        self._write(replica_id, Change(key, "increment", amount))

    def record_event(self, replica_id: str, size: int = 1) -> None:
        """Write an event to a replicated stream."""
        self.simulation.write_events(replica_id, size)
        self.run_for(0)

    def value(self, replica_id: str, key: str) -> Any:
        """Return a value that is durable at a replica, running or not; None if there is none."""
        return self._replica(replica_id).disk.contents().get(key)

    def event_count(self, replica_id: str) -> int:
        """Return the number of events that a replica holds."""
        return sum(self._replica(replica_id).disk.events.values())

    def wait_for_last(self, replica_id: str, replicas: Replicas) -> Hashable:
        """Start to wait until enough replicas hold the last entry that one wrote; return the token for `is_over`."""
        disk = self._replica(replica_id).disk
        return self.simulation.wait_for(replica_id, disk.log_id, disk.vector[disk.log_id], replicas)

    def ask(self, replica_id: str, replicas: Replicas) -> Hashable:
        """Start to wait until one holds everything that enough replicas hold now; return the token for `is_over`."""
        return self.simulation.ask(replica_id, replicas)

    def is_over(self, replica_id: str, token: Hashable) -> bool:
        """Return whether a wait has ended."""
        return token not in self._replica(replica_id).waiting

    # The network --------------------------------------------------------------------------------------------------

    def cut(self, one: str, other: str) -> None:
        """Stop all messages between two replicas."""
        self.block(one, other)
        self.block(other, one)

    def block(self, sender: str, receiver: str) -> None:
        """Stop all messages in one direction."""
        self.simulation.network.block(sender, receiver)

    def part(self, *groups: Sequence[str]) -> None:
        """Stop all messages between groups of replicas."""
        for place, group in enumerate(groups):
            for one in group:
                for other in [name for later in groups[place + 1 :] for name in later]:
                    self.cut(one, other)

    def throttle(self, one: str, other: str, bytes_per_second: float) -> None:
        """Limit the rate of both directions between two replicas, for the messages that are sent from now on.

        Raises:
            ValueError: the rate is not more than 0.
        """
        if not bytes_per_second > 0:
            raise ValueError(f"bytes_per_second must be more than 0, not {bytes_per_second!r}; `cut` stops a link")
        self.simulation.network.rates |= {(one, other): bytes_per_second, (other, one): bytes_per_second}

    def heal(self) -> None:
        """Deliver all messages again."""
        self.simulation.network.heal()

    def are_connected(self, one: str, other: str) -> bool:
        """Return whether two replicas have a connection."""
        return self.simulation.network.is_connected(one, other)

    # Machines -----------------------------------------------------------------------------------------------------

    def join(self, newcomer: str) -> None:
        """Start a new replica."""
        self.simulation.join(newcomer)

    def crash(self, replica_id: str) -> None:
        """Stop a replica immediately; it keeps everything durable."""
        self.simulation.crash(replica_id)

    def start(self, replica_id: str) -> None:
        """Start a replica that is stopped."""
        self.simulation.start(replica_id)

    def remove(self, remover: str, replica_id: str) -> None:
        """Remove a replica from the cluster, by a command at another one."""
        self.simulation.remove(remover, replica_id)

    def compact(self, replica_id: str) -> None:
        """Let a replica delete operations from its log that are stable and contained in its states."""
        self._replica(replica_id).compact()

    def member_states(self, replica_id: str) -> dict[str, str]:
        """Return the states of all members, as one replica sees them."""
        replica = self._replica(replica_id)
        return {member.replica_id: member.state for member in replica.running.members(replica.now)}

    # Disks --------------------------------------------------------------------------------------------------------

    def back_up(self, replica_id: str) -> int:
        """Make a backup of a disk; return its number for `restore`."""
        return self._replica(replica_id).disk.mark()

    def restore(self, replica_id: str, backup: int) -> None:
        """Replace the disk of a stopped replica by a backup.

        The replica may then write without knowing what the others consider stable, so stability is no longer checked.
        """
        self.simulation.checks.trusts_stability = False
        self.simulation.restore(replica_id, backup)

    def lose_journal(self, replica_id: str) -> None:
        """Replace the disk of a stopped replica by an empty one; see `restore`."""
        self.restore(replica_id, 0)

    def fill_disk(self, replica_id: str) -> None:
        """Fill a disk, so that it rejects writes."""
        self._replica(replica_id).disk.is_full = True

    def empty_disk(self, replica_id: str) -> None:
        """Make room on a disk, so that it accepts writes again."""
        self._replica(replica_id).disk.is_full = False

    def slow_disk(self, replica_id: str, seconds: float) -> None:
        """Set the duration of each commit of a disk."""
        self._replica(replica_id).commit_seconds = (seconds, seconds)

    def _write(self, replica_id: str, change: Change) -> None:
        self.simulation.write(replica_id, change)
        self.run_for(0)

    def _replica(self, replica_id: str) -> SimulatedReplica:
        return self.simulation.replicas[replica_id]
