"""What the replicator needs from the cluster to forget deleted keys, and to retire ended logs from other keys."""

from typing import Protocol

from crdts import VersionVector
from crdts.causality.version_vector import NOTHING_SEEN

FORGOTTEN = "forgotten"
"""The name of the fact that a journal stores once it knows that keys were forgotten."""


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


class RetiringCluster(Protocol):
    """A cluster in which ended logs are retired from keys."""

    @property
    def retirable(self) -> VersionVector:
        """The stable version if all replicas work with keys from which ended logs were retired; else nothing."""
        ...

    def require_0_2_4(self) -> None:
        """Refuse peers of earlier releases from now on."""
        ...


class NeverForgetting:
    """The cluster of a replicator that has none."""

    forgettable = retirable = NOTHING_SEEN
    snapshot_cut = None

    def refuse_old_releases(self) -> None:
        """Do nothing."""

    def require_0_2_4(self) -> None:
        """Do nothing."""
