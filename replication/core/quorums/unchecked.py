"""`Unchecked`: warns once when a read at a majority relies on a replica that has not caught up since its start.

A disk image looks like a restart, and an empty disk like a first start. Any other member may have the only copy of what
such a replica has lost. So the replica is *unchecked* until it holds what each member has held at some time since that
start. Only the seal in a mark file spares it this (`restarts/restores.py`).

It counts meanwhile: otherwise an ordinary restart would end all reads while another member is away. The warning does
not wait for that member, whose return does not mend an earlier read.
"""

from collections.abc import Callable
from math import inf

from crdts import VersionVector
from replication.core.effects import Doubted, Effects
from replication.core.holdings import Holdings
from replication.core.members.members import Members


class Unchecked:
    """The unchecked replicas: at first this one, and later each peer that does not check itself.

    This replica catches up in the place of such a peer.

    Args:
        replica_id: our replica id.
        holdings: what this journal holds.
        members: the other replicas.
        member_count: returns the number of replicas, with this one and those that are only expected.
        now: the time of this start.

    Attributes:
        has_presumptions: returns whether gossip may call a member heard although its link has died.
    """

    def __init__(
        self, replica_id: str, holdings: Holdings, members: Members, member_count: Callable[[], int], now: float
    ) -> None:
        self.has_presumptions: Callable[[], bool] = lambda: False
        self._replica_id = replica_id
        self._holdings = holdings
        self._members = members
        self._member_count = member_count
        self._started_at = {replica_id: now}
        self._last_start = now
        self._caught_up_to: dict[str, float] = {}  # we hold what each member held at that time
        self._awaited: dict[str, tuple[float, VersionVector]] = {}
        self._warned: set[str] = set()

    def add(self, peer: str, now: float) -> None:
        """Note that a peer may have started again."""
        self._started_at[peer] = self._last_start = now

    def trust_journal(self) -> None:
        """Note that this journal has lost nothing since it was last checked."""
        self._started_at.pop(self._replica_id, None)

    def is_journal_checked(self) -> bool:
        """Return whether this replica is known to hold all that it has ever acknowledged."""
        self.update()
        return self._replica_id not in self._started_at

    def hear(self, member: str, at: float, held: VersionVector) -> None:
        """Note what a member held at some time."""
        if self._started_at and at > self._caught_up_to.get(member, -inf):
            if self._holdings.vector.descends(held):
                self._caught_up_to[member] = at
            else:  # the oldest report stays: the newest one of a busy member may always be ahead
                self._awaited.setdefault(member, (at, held))

    def rely_on(self, replica_id: str, effects: Effects) -> None:
        """Note that a read at a majority needs the answer of a replica."""
        if replica_id in self._started_at and replica_id not in self._warned:
            self.update()
            if replica_id in self._started_at:
                self._warned.add(replica_id)
                effects.announce.append(Doubted(replica_id, "unchecked"))

    def update(self) -> None:
        """Drop the replicas that are checked by now."""
        if not self._started_at:
            return
        awaited, self._awaited = self._awaited, {}
        for member, report in awaited.items():
            self.hear(member, *report)
        if not self.has_presumptions():
            self._hear_gossip()
        if 0 < len(self._members) == self._member_count() - 1:
            through = min(self._caught_up_to.get(member, -inf) for member in self._members)
            self._started_at = {replica_id: at for replica_id, at in self._started_at.items() if at > through}

    def _hear_gossip(self) -> None:
        for name in self._members:
            if self._caught_up_to.get(name, -inf) < self._last_start and self._members.is_present(name):
                member = self._members.get(name)
                if member.vector or not self._holdings.vector:  # else its vector may not have arrived yet
                    self.hear(name, member.heard_at, member.vector)
