"""What operators do with disks in a random schedule: they back them up, restore them, and clone them.

A replica can have several machines, each with a disk and a mark. One of them runs at a time. That is enough to fork a
log, because a machine that writes while it is cut off does the same as one that writes later.
"""

from collections import defaultdict
from random import Random

from replication.testing.simulated_replica import NO_MARK, Image, SimulatedReplica
from replication.testing.simulation import Simulation


class Backups:
    """Keeps all backups and all stopped machines.

    Args:
        simulation: the simulated replicas.
        random: the source of randomness.
        are_cold: whether a replica is stopped before its disk is copied with its mark.
    """

    def __init__(self, simulation: Simulation, random: Random, *, are_cold: bool = False) -> None:
        self._are_cold = are_cold
        self._simulation = simulation
        self._random = random
        self._backups: dict[str, list[Image]] = defaultdict(list)
        self._machines: dict[str, list[Image]] = defaultdict(list)

    def has_backup(self, replica: SimulatedReplica) -> bool:
        """Return whether a replica runs, and can be restored."""
        return replica.is_up and replica.replica_id in self._backups

    def has_clone(self, replica: SimulatedReplica) -> bool:
        """Return whether a replica runs, and has another machine."""
        return replica.is_up and replica.replica_id in self._machines

    def back_up(self, replica: SimulatedReplica) -> None:
        """Make a backup."""
        self._backups[replica.replica_id].append(self._image(replica))

    def restore(self, replica: SimulatedReplica) -> None:
        """Stop a replica and restore any of its backups, also a later one than before. The mark stays as it is."""
        self._simulation.crash(replica.replica_id)
        self._simulation.restore(replica.replica_id, self._random.choice(self._backups[replica.replica_id]).backup)

    def roll_back(self, replica: SimulatedReplica) -> None:
        """Stop a replica and restore any of its backups together with the mark, as in a virtual machine."""
        image = self._random.choice(self._backups[replica.replica_id])
        self._simulation.checks.copied_mark(image.mark)
        self._simulation.crash(replica.replica_id)
        self._simulation.move(replica.replica_id, image)

    def resume(self, replica: SimulatedReplica) -> None:
        """Let a replica go back to any of its backups while it runs, as to a memory snapshot."""
        if not replica.disk.is_full:
            self.roll_back(replica)
            self._simulation.checks.copied_mark((replica.disk.log_id, 0))
            self._simulation.start(replica.replica_id, resumes=True)

    def clone(self, replica: SimulatedReplica) -> None:
        """Copy the disk to a new machine, without the mark."""
        self._machines[replica.replica_id].append(replica.image()._replace(mark=NO_MARK))

    def clone_with_mark(self, replica: SimulatedReplica) -> None:
        """Copy the disk and the mark to a new machine."""
        image = self._image(replica)
        self._simulation.checks.copied_mark(image.mark)
        self._machines[replica.replica_id].append(image)

    def switch(self, replica: SimulatedReplica) -> None:
        """Stop a replica, so that it starts on another of its machines. The present one can run again later."""
        machines = self._machines[replica.replica_id]
        following = machines.pop(self._random.randrange(len(machines)))
        self._simulation.crash(replica.replica_id)
        machines.append(replica.image())
        self._simulation.move(replica.replica_id, following)

    def _image(self, replica: SimulatedReplica) -> Image:
        if self._are_cold and replica.is_up:
            self._simulation.crash(replica.replica_id)
        return replica.image()
