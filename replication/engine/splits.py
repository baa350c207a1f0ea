"""`Splits`: lets all nodes of a side report a split, although only some of them meet the other side.

Each greeting says over how many connections its sender has heard of a split; the greeting is repeated when that number
changes. When the split is repaired, nodes that only repeat each other's word count up to `DISTANCE_MAX`, and stop.
"""

from replication.core.replica import ReplicaCore

DISTANCE_MAX = 8


class Splits:
    """Knows how far this replica and its peers are from a replica that has removed their side.

    Args:
        core: knows the rivals and the links.
    """

    def __init__(self, core: ReplicaCore) -> None:
        self._core = core
        self._distances: dict[str, int] = {}

    def hear(self, peer: str, distance: int) -> None:
        """Note what a peer says; 0 if it knows of no split, or is gone."""
        if 0 < distance < DISTANCE_MAX:
            self._distances[peer] = distance
        else:
            self._distances.pop(peer, None)

    @property
    def teller(self) -> str | None:
        """The member that is nearest to a split; None if no connected member knows of one."""
        return min(filter(self._core.is_linked, self._distances), key=self._distances.__getitem__, default=None)

    def distance(self) -> int:
        """Return 1 if this replica has a rival, more if it has heard of one, and otherwise 0."""
        if self._core.rivals:
            return 1
        return 0 if not self._distances or (teller := self.teller) is None else self._distances[teller] + 1
