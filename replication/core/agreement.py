"""What the replicator needs from the cluster: a way to wait until several replicas hold an entry."""

from typing import Protocol

from calliope.streams.holding import Replicas as Replicas
from crdts import VersionVector


class Agreement(Protocol):
    """Waits for other replicas. Cancelling a call stops the wait and changes nothing else."""

    @property
    def stable(self) -> VersionVector:
        """The stable version: every future operation will have seen it."""
        ...

    @property
    def is_roll_call_open(self) -> bool:
        """Whether `call_roll` may have to wait. Usually it need not, and a caller can save the reading of its clock."""
        ...

    async def acknowledged(self, log_id: str, number: int, replicas: Replicas, timeout: float) -> None:
        """Return when that many replicas hold an entry durably.

        Raises:
            QuorumTimeoutError: too few replicas confirmed it in time. The entry is stored here and still spreads.
            ValueError: `replicas` is not a positive number, "majority" or "all".
        """
        ...

    async def caught_up(self, replicas: Replicas, timeout: float, *, or_hub: bool = False) -> None:
        """Return when this journal holds everything that this many replicas held at the time of the call.

        With `or_hub`, the answer of a space's hub is enough: every write that two replicas hold has passed through it.

        Raises:
            QuorumTimeoutError: too few replicas answered in time, or their entries did not arrive in time.
        """
        ...

    async def call_roll(self, timeout: float, *, is_read: bool) -> None:
        """After members have changed, wait until a majority that was just reached overlaps those of other replicas.

        Call it last: a write may spend most of the timeout here, although it need not fail.

        Raises:
            QuorumTimeoutError: a living member has not reported in time, or its entries have not arrived.
        """
        ...
