"""`Farewells`: tells a replica that it was removed from the cluster, before its connection is closed.

The replica learns it from a digest that contains its own fence. Then it can report that its new entries will not reach
the cluster.
"""

from replication.core.effects import Effects, Refuse, Send
from replication.core.holdings import Holdings
from replication.core.identity.incarnation import Incarnation
from replication.core.identity.own_log import OwnLog
from replication.core.members.members import Members
from replication.core.messages import Digest, Fence

ROUNDS = 2
"""For how many gossip rounds the connection stays open, so that the removed replica can read the digest."""


class Farewells:
    """Tells removed replicas that they were removed, and refuses them soon afterwards.

    Args:
        incarnation: makes our own row of the digest.
        own_log: the log that we write.
        holdings: what this journal holds.
        members: the removed replicas.
    """

    def __init__(self, incarnation: Incarnation, own_log: OwnLog, holdings: Holdings, members: Members) -> None:
        self._incarnation = incarnation
        self._own_log = own_log
        self._holdings = holdings
        self._members = members
        self._rounds_left: dict[str, int] = {}

    def tell(self, peer: str, effects: Effects) -> None:
        """Tell a connected peer that it was removed."""
        vector = self._holdings.vector
        own = self._incarnation.speak(self._own_log.log_id, vector)
        fence = Fence(peer, self._members.fences[peer])
        effects.send.append(Send(peer, Digest(own, self._holdings.reported_floor, fences=(fence,))))
        self._rounds_left[peer] = ROUNDS

    def tick(self, effects: Effects) -> None:
        """Refuse the peers that have had time to read the digest."""
        if not self._rounds_left:
            return
        for peer, rounds in list(self._rounds_left.items()):
            self._rounds_left[peer] = rounds - 1
            if rounds <= 1:
                del self._rounds_left[peer]
                effects.refuse.append(Refuse(peer, "was removed from the cluster"))

    def disconnected(self, peer: str) -> None:
        """Forget a peer whose connection is closed."""
        self._rounds_left.pop(peer, None)
