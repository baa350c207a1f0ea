"""`Simulation`: several replicas, a network and virtual time, checked at every step."""

from collections.abc import Callable, Hashable, Sequence
from itertools import combinations
from random import Random
from typing import Any

from replication.core.agreement import Replicas
from replication.core.messages import Message
from replication.core.replica import ReplicaCore
from replication.core.settings import Settings
from replication.testing.checks import Checks
from replication.testing.disk import Disk
from replication.testing.network import Network, NetworkFaults, Pair
from replication.testing.simulated_replica import Image, SimulatedReplica, Surroundings
from replication.testing.trace import Trace
from replication.testing.values import AppliedOperations, Change, Values
from replication.testing.virtual_time import SkewedClock, VirtualTime

DIAL_SECONDS = (0.2, 2.0)
"""The shortest and the longest pause before a broken connection is opened again."""


class Simulation:
    """Replicas that exchange messages in virtual time.

    The seed and the calls decide everything: the same seed and calls give the same run, step by step.

    Args:
        seed: the seed of all random choices.
        edges: the pairs of replicas that are connected when both are running.
        title: the beginning of an error message; by default the seed.
        settings: the settings of the cores.
        faults: what goes wrong with messages.
        commit_seconds: the shortest and the longest duration of a commit.
        expected: the number of replicas that each core is told to expect; a new replica is told to expect all existing
            ones.
        skew: how much clocks may be too fast or too slow, as a fraction.
        make_values: creates the object that applies operations.
        core_type: the protocol; pass another one to see it fail.
        disk_type: the disk; pass another one to see it fail.
        trusts_stability: whether stability is checked.
        marks_sent: whether replicas usually find their marks when they start.
        collects_eagerly: whether replicas compact their logs and tidy their keys at every opportunity.
        checksum_ring: as for `ReplicaCore`. With it, disks write seams.
        is_detailed: whether the hash of the trace includes the bytes of all messages.
        show: called with each line of the trace immediately; for example `print`.

    Attributes:
        time: virtual time.
        random: the source of randomness.
        replicas: all replicas, by id.
        network: the network between them.
        checks: the checks that watch them.
        trace: the record of what happened.
    """

    def __init__(
        self,
        seed: int,
        edges: Sequence[Pair],
        *,
        title: str = "",
        settings: Settings | None = None,
        faults: NetworkFaults | None = None,
        commit_seconds: tuple[float, float] = (0.0, 0.0),
        expected: int = 1,
        skew: float = 0.0,
        make_values: Callable[[], Values] = AppliedOperations,
        core_type: Callable[..., ReplicaCore] = ReplicaCore,
        disk_type: Callable[[Callable[[], Values]], Disk] = Disk,
        trusts_stability: bool = True,
        marks_sent: bool = False,
        collects_eagerly: bool = False,
        checksum_ring: tuple[int, int] | None = None,
        is_detailed: bool = False,
        show: Callable[[str], object] | None = None,
    ) -> None:
        settings = settings or Settings()
        faults = faults or NetworkFaults(ordered=settings.ordered)
        self.time = VirtualTime()
        self.random = Random(seed)
        self.trace = Trace(self.time, title or f"seed {seed}", is_detailed=is_detailed, show=show)
        self.checks = Checks(settings, self.trace, trusts_stability=trusts_stability)
        self.network = Network(self.time, self.random, self, faults)
        self.replicas: dict[str, SimulatedReplica] = {}
        self.redials = True
        self._edges: list[Pair] = []
        self._edges_of: dict[str, list[Pair]] = {}
        self._add_edges(edges)
        habits = marks_sent, collects_eagerly, checksum_ring
        self._around = Surroundings(self.time, self.random, self.network, self.checks, settings, core_type, *habits)
        self._expected = expected
        self._founders: set[str] = set()  # the replicas that `expected` counts, as far as they have joined
        self._disk_type = disk_type
        self._make_values = make_values
        self._commit_seconds = commit_seconds
        self._skew = skew
        self._stamps = 0
        self._window_bytes = settings.window_bytes + settings.batch_bytes

    # Replicas -----------------------------------------------------------------------------------------------------

    def join(self, replica_id: str, *, clone_of: str = "") -> SimulatedReplica:
        """Start a new replica and connect it with its neighbours. Its disk is empty, or a clone of another one's."""
        clock = SkewedClock()
        if self._skew:
            rate = 1 + self.random.uniform(-self._skew, self._skew)
            clock = SkewedClock(rate, self.random.uniform(0, 1e6))
        disk = self._disk_type(self._make_values)
        disk.writes_seams = self._around.checksum_ring is not None
        if clone_of:
            disk.clone(self.replicas[clone_of].disk)
        expected = max(self._expected, len(self.replicas) + 1 - len(self.checks.removed))
        if len(self._founders) < self._expected:
            self._founders.add(replica_id)
        listed = self._founders if expected == self._expected else self.replicas.keys() - self.checks.removed
        replica = SimulatedReplica(replica_id, disk, self._around, clock, self._commit_seconds, expected, listed)
        self.replicas[replica_id] = replica
        self.start(replica_id)
        return replica

    def start(self, replica_id: str, *, resumes: bool = False) -> None:
        """Start a replica that is stopped; see `SimulatedReplica.start`."""
        self.replicas[replica_id].start(resumes=resumes)
        for one, other in self._edges_of.get(replica_id, ()):
            self.dial(one, other)

    def crash(self, replica_id: str) -> None:
        """Stop a replica immediately; it keeps everything durable."""
        self.network.disconnect_all(replica_id)
        self.trace.note("crashes", replica_id)
        self.replicas[replica_id].crash()

    def restore(self, replica_id: str, mark: int) -> None:
        """Restore a backup of the disk of a stopped replica."""
        replica = self.replicas[replica_id]
        replica.disk.go_back(mark)
        self.checks.went_back(replica)

    def move(self, replica_id: str, image: Image) -> None:
        """Give a stopped replica another disk and the mark that belongs to it."""
        self.restore(replica_id, image.backup)
        self.replicas[replica_id].mark = image.mark

    def remove(self, remover: str, replica_id: str) -> None:
        """Remove a replica, by a command at another one."""
        self.checks.removed.add(replica_id)
        self.replicas[remover].remove(replica_id)

    @property
    def up(self) -> list[SimulatedReplica]:
        """The running replicas, in the order in which they joined."""
        return [replica for replica in self.replicas.values() if replica.is_up]

    # Users --------------------------------------------------------------------------------------------------------

    def write(self, replica_id: str, change: Change) -> None:
        """Write an operation at a replica."""
        self._stamps += 1
        self.replicas[replica_id].change(change, self._stamps)

    def write_events(self, replica_id: str, size: int) -> None:
        """Write an event to a replicated stream at a replica."""
        self._stamps += 1
        self.replicas[replica_id].write_events(size, self._stamps)

    def wait_for(self, replica_id: str, log_id: str, number: int, replicas: Replicas) -> Hashable:
        """Start to wait until enough replicas hold an entry; return the token for `Agreed`."""
        self._stamps += 1
        self.replicas[replica_id].wait_for(self._stamps, log_id, number, replicas)
        return self._stamps

    def ask(self, replica_id: str, replicas: Replicas) -> Hashable:
        """Start to wait until one holds everything that enough hold now; return the token for `Agreed`."""
        self._stamps += 1
        self.replicas[replica_id].ask(self._stamps, replicas)
        return self._stamps

    # The network --------------------------------------------------------------------------------------------------

    def dial(self, one: str, other: str) -> None:
        """Connect two replicas, and try again until it succeeds."""
        if self.network.is_connected(one, other):
            return
        if not (self._is_up(one) and self._is_up(other)):
            return  # the replica that starts later connects them
        if not self.network.connect(one, other) and self.redials:
            self.time.after(self.random.uniform(*DIAL_SECONDS), self.dial, one, other)

    def dial_all(self) -> None:
        """Connect all replicas with their neighbours."""
        for one, other in self._edges:
            self.dial(one, other)

    def connect_all(self, names: Sequence[str]) -> None:
        """Connect each of some replicas with each other, in addition to the existing connections."""
        self._add_edges([pair for pair in combinations(names, 2) if pair not in self._edges])
        self.dial_all()

    def connected(self, sender: str, receiver: str) -> None:
        """A connection was opened; see `network.Receiver`."""
        replica = self.replicas[receiver]
        if replica.is_up:
            replica.connected(sender)

    def disconnected(self, sender: str, receiver: str) -> None:
        """A connection has ended; see `network.Receiver`."""
        replica = self.replicas[receiver]
        if replica.is_up:
            replica.disconnected(sender)

    def broken(self, one: str, other: str) -> None:
        """A connection has ended at both sides; see `network.Receiver`."""
        if self.redials:
            self.time.after(self.random.uniform(*DIAL_SECONDS), self.dial, one, other)

    def received(self, sender: str, receiver: str, message: Message) -> None:
        """A message arrives; see `network.Receiver`."""
        replica = self.replicas[receiver]
        if replica.core is not None:
            self.checks.received(sender, receiver, message)
            replica.received(sender, message)
            self.checks.stepped(replica)

    def arriving(self, sender: str, receiver: str) -> None:
        """A part of a message arrives; see `network.Receiver`."""
        replica = self.replicas[receiver]
        if replica.core is not None:
            replica.core.arriving(replica.now, sender)

    def _add_edges(self, edges: Sequence[Pair]) -> None:
        self._edges += edges
        for edge in edges:
            for replica_id in edge:
                self._edges_of.setdefault(replica_id, []).append(edge)

    def _is_up(self, replica_id: str) -> bool:
        return replica_id in self.replicas and self.replicas[replica_id].core is not None

    # Running ------------------------------------------------------------------------------------------------------

    def run_for(self, seconds: float) -> None:
        """Let time pass.

        Raises:
            SimulationError: a promise was broken.
        """
        self.time.run_until(self.time.now + seconds)
        under_way_max = 2 * self._window_bytes + LARGEST_CHANGE_BYTES  # sent before and after a window starts again
        if self.network.faults.ordered and self.network.most_under_way > under_way_max:
            self.checks.fail("bounds", f"{self.network.most_under_way} bytes were on their way to one replica")

    def repetitions(self) -> str:
        """Return what was applied twice at a replica; an empty text if nothing was."""
        for replica in self.replicas.values():
            twice = replica.disk.applied_twice()
            if twice:
                return f"{replica.replica_id} has applied {twice} twice"
        return ""

    def losses(self) -> str:
        """Return how a replica differs from everything written up to its version; an empty text if it does not.

        Comparing the replicas is not enough, because they are also equal if all of them lost the same entries.
        """
        replica = self.up[0]
        written = self.checks.what_was_written(Disk(self._make_values), replica.disk.vector)
        difference = _difference(replica.disk.contents(), written.contents())
        return f"{replica.replica_id} differs from what was written in {difference}" if difference else ""

    def silent_differences(self) -> str:
        """Return how two neighbours differ although neither reports a fork; an empty text if no two do."""
        members = {replica.replica_id: replica for replica in self.up if replica.replica_id not in self.checks.removed}
        for names in self._edges:
            if members.keys() >= set(names):
                one, other = members[names[0]], members[names[1]]
                is_reported = other.replica_id in one.running.forks or one.replica_id in other.running.forks
                if not is_reported and (difference := _difference_of([one, other])):
                    return difference
        return ""

    def reports(self) -> str:
        """Return which running replicas report forks; an empty text if none does."""
        return ", ".join(f"{one.replica_id} reports {peer}" for one in self.up for peer in one.running.forks)

    def differences(self) -> str:
        """Return how the running replicas that were not removed differ; an empty text if they are equal."""
        return _difference_of([replica for replica in self.up if replica.replica_id not in self.checks.removed])


LARGEST_CHANGE_BYTES = 4096
"""The maximum size of one change in a schedule. A change is sent even if it is larger than the window."""


def _difference_of(replicas: Sequence[SimulatedReplica]) -> str:
    first = replicas[0]
    for other in replicas[1:]:
        if other.disk.vector != first.disk.vector:
            return f"{first.replica_id} holds {first.disk.vector}, {other.replica_id} {other.disk.vector}"
    for other in replicas[1:]:
        difference = _difference(first.disk.contents(), other.disk.contents())
        if difference:
            return f"{first.replica_id} and {other.replica_id} differ in {difference}"
    return ""


def _difference(one: dict[str, Any], other: dict[str, Any]) -> str:
    for key in sorted(one.keys() | other.keys()):
        if one.get(key) != other.get(key):
            return f"{key!r}: {one.get(key)!r}, {other.get(key)!r}"
    return ""
