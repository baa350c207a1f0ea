"""`Recovery`: a replica that has lost entries counts for no read at a majority until it has caught up.

A read at a majority contains every write at a majority, because one replica took part in both. That fails if this
replica has lost its disk or was restored since. A journal records some restores (`restarts/restores.py`). Otherwise
only peers can show the loss:

* The journal has never had a member, yet its first peer knew this replica before they connected.
* A peer holds entries that this replica wrote and lacks.
* A peer knows a later incarnation of this replica, or entries that it held in this one.

The replica then asks the others what they hold, as in Viewstamped Replication (Liskov and Cowling 2012, section 4.3).
It counts again once it holds what a majority holds without it, or what all members hold. A restart does not end this.
"""

from calliope.stores.versioned import replica_of
from replication.core.effects import Effects, Remember
from replication.core.holdings import Holdings
from replication.core.identity.incarnation import Incarnation
from replication.core.messages import Digest
from replication.core.quorums.questions import Questions
from replication.core.quorums.quorum import RECOVERY
from replication.core.quorums.tally import Tally

RECOVERING = "recovering"
"""The name of the fact that is b"1" while this replica may lack entries that it has acknowledged, and else empty."""


class Recovery:
    """Notices that this replica has lost entries, and lets it catch up.

    Args:
        incarnation: our own incarnation.
        holdings: what this journal holds.
        tally: counts the answers, and says whether this replica counts.
        questions: asks the other replicas.
        facts: the facts that the journal remembers.
    """

    def __init__(
        self, incarnation: Incarnation, holdings: Holdings, tally: Tally, questions: Questions, facts: dict[str, bytes]
    ) -> None:
        self._incarnation = incarnation
        self._holdings = holdings
        self._tally = tally
        self._questions = questions
        self._number = incarnation.number + 1  # of this start; only a peer that knows more of us raises it
        self._has_met = "members" in facts
        self._is_asking = False
        tally.is_recovering = bool(facts.get(RECOVERING))
        tally.on_recovery = self._end

    def hear(self, now: float, digest: Digest, effects: Effects) -> None:
        """Look for signs of a loss in a digest that `Membership` has taken in."""
        is_lost = self._incarnation.number > self._number or (digest.is_first and self._shows_loss(digest))
        self._number, self._has_met = self._incarnation.number, True
        if is_lost and not self._tally.is_recovering:
            self._tally.is_recovering = True
            effects.persist.append(Remember(RECOVERING, b"1"))
        if self._tally.is_recovering and not self._is_asking and self._tally.member_count > 1:
            self._is_asking = True
            # Replicas that recover at the same time do not answer each other's first question, but the second.
            self._questions.ask(now, RECOVERY, "majority", effects)
            self._questions.ask(now, RECOVERY, "all", effects)

    def _shows_loss(self, digest: Digest) -> bool:
        me = self._incarnation.replica_id
        if not self._has_met and any(each.replica_id == me for each in digest.introductions):
            return True
        return any(replica_of(log_id) == me for log_id in digest.own.vector.beyond(self._holdings.vector))

    def _end(self, effects: Effects) -> None:
        self._tally.give_up(RECOVERY)
        self._tally.is_recovering = self._is_asking = False
        effects.persist.append(Remember(RECOVERING, b""))
