"""What the replicator needs from the cluster to forget deleted keys."""

from typing import Protocol

from crdts import VersionVector
from crdts.causality.version_vector import NOTHING_SEEN

FORGOTTEN = "forgotten"
"""The name of the fact that a journal stores once it knows that keys were forgotten."""

TOO_OLD = "must be upgraded to 0.2.2 or later, because this cluster has forgotten deleted keys"
"""Why a peer is refused."""


class ForgettingCluster(Protocol):
    """A cluster in which deleted keys are forgotten."""

    @property
    def forgettable(self) -> VersionVector:
        """The stable version if all replicas can forget keys; else nothing."""
        ...

    @property
    def snapshot_cut(self) -> VersionVector | None:
        """While a snapshot is applied: the version that all of its states contain. Otherwise None."""
        ...

    def refuse_old_releases(self) -> None:
        """Refuse peers that cannot forget keys from now on."""
        ...


class NeverForgetting:
    """The cluster of a replicator that has none."""

    forgettable = NOTHING_SEEN
    snapshot_cut = None

    def refuse_old_releases(self) -> None:
        """Do nothing."""
