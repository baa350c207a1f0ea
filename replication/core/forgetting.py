"""What the replicator needs from the cluster to forget deleted keys."""

from typing import Protocol

from crdts import VersionVector
from crdts.causality.version_vector import NOTHING_SEEN


class ForgettingCluster(Protocol):
    """A cluster in which deleted keys are forgotten."""

    @property
    def forgettable(self) -> VersionVector:
        """The stable version. A deleted key may be forgotten once this version includes the deletion."""
        ...

    @property
    def snapshot_cut(self) -> VersionVector | None:
        """While a snapshot is applied: the version that all of its states contain. Otherwise None."""
        ...


class NeverForgetting:
    """The default for a replicator without a cluster: nothing becomes stable, and no snapshot is applied."""

    forgettable = NOTHING_SEEN
    snapshot_cut = None
