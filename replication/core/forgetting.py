"""What the replicator needs from the cluster to forget deleted keys."""

from typing import Protocol

from crdts import VersionVector
from crdts.causality.version_vector import NOTHING_SEEN


class ForgettingCluster(Protocol):
    """A cluster in which deleted keys are forgotten."""

    @property
    def forgettable(self) -> VersionVector:
        """The version that all replicas hold."""
        ...

    @property
    def snapshot_cut(self) -> VersionVector | None:
        """While a snapshot is applied: the version that all of its states contain. Otherwise None."""
        ...


class NeverForgetting:
    """The cluster of a replicator that has none."""

    forgettable = NOTHING_SEEN
    snapshot_cut = None
