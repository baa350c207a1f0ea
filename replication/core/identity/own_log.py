"""The log that this replica writes. The shell chooses it at the start, by its mark (`replication/restarts/`).

A mark that was rolled back lets a log continue although peers hold more of it. The replica leaves that log as soon as a
peer says so. If it has not written yet, no harm is done. Otherwise the log has forked, and the replicas report that.

The id of the next log is drawn only then: a spare one would be part of a memory snapshot, and be used twice.
"""

from collections.abc import Mapping
from random import Random

import msgspec

from calliope.stores.versioned import replica_of
from crdts import VersionVector
from replication.core.effects import Effects, Remember, UseLog
from replication.core.holdings import Holdings

LEFT = "left_logs"
"""The name of the fact with the logs that this replica has left, and whose later entries it still lacks."""

UNPROVEN_MAX = 2
"""How many logs one run leaves on the word of one peer, while the entries that it has claimed do not arrive."""


class _Left(msgspec.Struct, frozen=True, array_like=True):
    """How much of a log a peer has claimed to hold, and up to which number our entries are on its branch."""

    claimed: int
    confirmed: int


class OwnLog:
    """Knows which log this replica writes.

    Args:
        log_id: the log that a mark lets continue; empty if there is none.
        fresh_log_id: a log id that was never used.
        holdings: what this journal holds.
        facts: the facts that the journal remembers.
        random: the source of randomness.

    Attributes:
        log_id: the log that numbers what is written here.
    """

    def __init__(
        self, log_id: str, fresh_log_id: str, holdings: Holdings, facts: Mapping[str, bytes], random: Random
    ) -> None:
        self.log_id = log_id or fresh_log_id
        self._is_continued = self.log_id != fresh_log_id
        self._holdings = holdings
        self._random = random
        self._left = msgspec.msgpack.decode(facts.get(LEFT, b"\x80"), type=dict[str, _Left])
        self._claimants: dict[str, str] = {}  # by log, in this run

    @property
    def left(self) -> list[str]:
        """The logs that we have left because a peer knows more of them."""
        return list(self._left)

    @property
    def doubted(self) -> list[str]:
        """The logs that we have left, and of which only a checksum can show that our last entry is on their branch."""
        held = self._holdings.vector
        return [log_id for log_id, left in self._left.items() if left.confirmed < held[log_id] < left.claimed]

    def start(self, effects: Effects) -> None:
        """Store which log is written."""
        effects.persist.append(UseLog(self.log_id))

    def leave(self, peer: str, vector: VersionVector, confirmed: int, effects: Effects, *, is_firm: bool) -> bool:
        """Begin a new log because a peer knows more of this one; return False if the peer is not believed.

        Args:
            peer: the peer.
            vector: what it claims.
            confirmed: how much of our log it was known to hold before.
            effects: gets what to store.
            is_firm: as for `Scrutiny.believes`.
        """
        held = self._holdings.vector
        self._left = {log_id: left for log_id, left in self._left.items() if held[log_id] < left.claimed}
        self._claimants = {log_id: name for log_id, name in self._claimants.items() if log_id in self._left}
        # A continued log may have entries of a run that we have forgotten. A fresh one has them only if this process
        # went back to a memory snapshot, so that claim must come with checksums.
        is_plausible = is_firm or self._is_continued
        if not is_plausible or [*self._claimants.values()].count(peer) >= UNPROVEN_MAX:
            return False
        self._left[self.log_id], self._claimants[self.log_id] = _Left(vector[self.log_id], confirmed), peer
        while self.log_id in self._left or vector[self.log_id] or held[self.log_id]:
            self.log_id = f"{replica_of(self.log_id)}~{self._random.getrandbits(32):08x}"  # as `new_node_log_id`
        self._is_continued = False
        self._remember(effects)
        self.start(effects)
        return True

    def confirm(self, log_id: str, effects: Effects) -> None:
        """Note that a peer has shown how a log continues after our last entry."""
        left = self._left.get(log_id)
        if left is not None and left.confirmed < left.claimed:
            self._left[log_id] = _Left(left.claimed, left.claimed)
            self._remember(effects)

    def _remember(self, effects: Effects) -> None:
        effects.persist.append(Remember(LEFT, msgspec.msgpack.encode(self._left)))

    def was_written(self, vector: VersionVector) -> bool:
        """Return whether we have written everything that a vector claims of the log that we write."""
        return vector[self.log_id] <= self._holdings.promised(self.log_id)
