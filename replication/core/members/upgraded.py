"""`Upgraded`: which members are known to run release 0.13.0 or later.

Some operations are safe only if no member runs an older release (`keys/expiring.py`). A peer shows its release in its
greeting. For the other members, greetings carry a *summary*, which is sent again when it changes:

    8 bytes: the fingerprint of the sender's roster; then the bits of the members that are not known to be upgraded

The journal remembers the upgraded members, because a member may be off for long. A member that goes back to an older
release is noticed only by its peers.
"""

import msgspec

from replication.core.effects import Effects, Remember
from replication.core.members.members import Members

UPGRADED = "upgraded"
"""The name of the fact that lists the upgraded members."""

SUMMARY_BYTES_MAX = 40
"""A longer summary is left out of a greeting. That can happen only with over 256 members, until all are upgraded."""

_FINGERPRINT_BYTES = 8


class Upgraded:
    """Collects what peers say about releases.

    Args:
        members: the other replicas.
        fact: the fact `UPGRADED`, if the journal has it.
    """

    def __init__(self, members: Members, fact: bytes | None) -> None:
        self._members = members
        self._stored = msgspec.msgpack.decode(fact, type=set[str]) if fact else set[str]()
        self._ids = set(self._stored)
        self._peers: dict[str, bool] = {}  # whether each connected peer is upgraded; this outweighs any summary
        self._heard: dict[str, bytes] = {}  # the summaries that wait until we have their roster
        self._summary = b""
        self._is_everybody = False
        self._roster: int | None = None  # for which these two were computed; None after other news

    @property
    def is_everybody(self) -> bool:
        """Whether all members are known to be upgraded."""
        self._refresh()
        return self._is_everybody

    def summary(self) -> bytes:
        """Return what to tell peers; empty if it is too long."""
        self._refresh()
        return self._summary

    def meet(self, peer: str, *, is_upgraded: bool) -> None:
        """Note what the greeting of a peer shows."""
        self._peers[peer], self._roster = is_upgraded, None

    def hear(self, peer: str, summary: bytes) -> None:
        """Note the summary of a peer."""
        if summary and summary != self.summary():
            self._heard[peer], self._roster = summary, None

    def part(self, peer: str) -> None:
        """Note that the connection to a peer has ended."""
        self._refresh()
        self._peers.pop(peer, None)
        self._heard.pop(peer, None)

    def store(self, effects: Effects) -> None:
        """Store the fact if it has changed."""
        self._refresh()
        if self._ids is not self._stored:
            if self._ids != self._stored:
                effects.persist.append(Remember(UPGRADED, msgspec.msgpack.encode(sorted(self._ids))))
            self._stored = self._ids

    def failed(self, remember: Remember) -> None:
        """Note that a fact could not be stored."""
        if remember.name == UPGRADED:
            self._stored = {""}  # no replica has this id, so the next round stores the fact

    def _refresh(self) -> None:
        members = self._members
        if self._roster == members.fingerprint:
            return
        self._roster = members.fingerprint
        head, everybody = members.fingerprint.to_bytes(_FINGERPRINT_BYTES), members.others(())
        known = members.bits(self._ids)
        for peer in [peer for peer, summary in self._heard.items() if summary.startswith(head)]:
            known |= ~int.from_bytes(self._heard.pop(peer)[_FINGERPRINT_BYTES:], "little")
        known |= members.bits([peer for peer, is_upgraded in self._peers.items() if is_upgraded])
        known &= ~members.bits([peer for peer, is_upgraded in self._peers.items() if not is_upgraded])
        unknown = everybody & ~known
        self._ids, self._is_everybody = set(members).difference(members.named(unknown)), not unknown
        summary = head + unknown.to_bytes((unknown.bit_length() + 7) // 8, "little")
        self._summary = summary if len(summary) <= SUMMARY_BYTES_MAX else b""
