"""What replication promises whatever goes wrong, and the error for a broken promise.

* Causal delivery: a replica holds an entry only together with everything that its writer held. The states of a
  of a snapshot contain nothing that the replica does not report as held.
* Exactly once: a journal receives each number of a log once, without gaps, except for entries in a snapshot.
* Durability: a replica only reports or sends what is durable, and a crash loses nothing durable.
* Quorums: every replica that is counted really held the entry. After a read at a quorum, the replica holds everything
  that enough replicas held when the read started. A read at a majority contains each earlier write at a majority, also
  while connected members join and leave.
* Stability: no entry arrives whose writer did not know everything that was reported as stable. This is not
  promised for an entry that its writer has lost by a restore: the only member that holds it may not have reported it
  yet. Nodes stay equal even if the stable version is too high.
* Numbers: a number is never used again for another entry, unless a mark was copied or rolled back.
* Forks: after that, two connected replicas become equal, or report the fork. No replica reports a fork without one.
  When one side is removed or returns empty, all reports end, and each removed replica learns of its removal.
* Fences: after a replica was removed, its entries are only accepted up to its *fence*: the version that was known at
  the removal.
* Bounds: the data that waits for the disk, and the data on its way, have a maximum size.
* Peace: no replica is rejected for an error, because replicas make no errors here.
* Convergence: after everything is repaired, versions and values become equal, and every wait has ended.
"""

from typing import Literal

Promise = Literal[
    "causal delivery", "exactly once", "durability", "quorums", "stability", "numbers", "fences", "bounds", "peace",
    "convergence", "forks",
]  # fmt: skip
"""The checked promises; the top of this module explains them."""


class SimulationError(AssertionError):
    """A promise was broken. The message says how to repeat the run.

    Attributes:
        promise: the broken promise.
    """

    def __init__(self, promise: Promise, message: str) -> None:
        super().__init__(message)
        self.promise = promise
