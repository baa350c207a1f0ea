"""`Farewells`: tells a peer why nothing is exchanged with it, before its connection is closed.

A removed replica learns it from a digest that contains its own fence. Then it can report that its new entries will not
reach the cluster.
"""

from replication.core.effects import Effects, Refuse, Send
from replication.core.holdings import Holdings
from replication.core.identity.incarnation import Incarnation
from replication.core.identity.own_log import OwnLog
from replication.core.members.members import Members
from replication.core.messages import Digest, Fence, Message

ROUNDS = 2
"""For how many gossip rounds the connection stays open, so that the peer can read the message."""

REMOVED = "was removed from the cluster"
"""Why a removed peer is refused."""


class Farewells:
    """Sends peers a last message, and refuses them soon afterwards.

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
        self._rounds_left: dict[str, tuple[int, str]] = {}  # by peer: rounds until it is refused, and the reason

    def tell(self, peer: str, effects: Effects) -> None:
        """Tell a connected peer that it was removed. If this replica was removed too, tell only our own removal."""
        if peer in self._members.inherited.record.doubted and not self._members.are_we_removed:
            # The peer gets no digest: a removal in doubt is told only to peers that have it too (`inherited.py`).
            former = self._members.inherited.record.awaited[-1]
            remedy = f"if this replica is to join it, remove {former!r} there"
            effects.refuse.append(Refuse(peer, f"was removed when this journal had the id {former!r}; {remedy}"))
            return
        vector = self._holdings.vector
        own = self._incarnation.speak(self._own_log.log_id, vector)
        removed = own.replica_id if self._members.are_we_removed else peer
        fence = Fence(removed, self._members.fences[removed])
        digest = Digest(own, self._holdings.reported_floor, fences=(fence,))
        self.part(peer, digest, REMOVED, effects)

    def part(self, peer: str, message: Message, reason: str, effects: Effects) -> None:
        """Send a last message to a connected peer that has no link, and refuse it later for a reason."""
        effects.send.append(Send(peer, message))
        self._rounds_left[peer] = ROUNDS, reason

    def tick(self, effects: Effects) -> None:
        """Refuse the peers that have had time to read their message."""
        if not self._rounds_left:
            return
        for peer, (rounds, reason) in list(self._rounds_left.items()):
            self._rounds_left[peer] = rounds - 1, reason
            if rounds <= 1:
                del self._rounds_left[peer]
                effects.refuse.append(Refuse(peer, reason))

    def disconnected(self, peer: str) -> None:
        """Forget a peer whose connection is closed, or is to stay open."""
        self._rounds_left.pop(peer, None)
