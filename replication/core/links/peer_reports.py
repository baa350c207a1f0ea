"""`PeerReports`: what connected members say of themselves, for the shell to read."""

from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from crdts import VersionVector
from crdts.causality.large_vector import difference, meet_all, with_difference
from crdts.causality.version_vector import NOTHING_SEEN
from replication.core.based_facts import BasedFact
from replication.core.holdings import Holdings
from replication.core.links.link import Link
from replication.core.links.neighbours import Neighbours
from replication.core.members.members import Members

CONFIRMED = "confirmed"
"""The name of the `BasedFact` that stores reports. Its content is a msgpack map {replica id: {log id: number}}."""


def confirmed_in(facts: Mapping[str, bytes], ours: VersionVector = NOTHING_SEEN) -> dict[str, VersionVector]:
    """Return the reports that a journal remembers. They share their memory with the journal's vector."""
    fact = BasedFact(CONFIRMED, facts, ours)
    reports = msgspec.msgpack.decode(fact.content or b"\x80", type=dict[str, dict[str, int]])
    return {peer: with_difference(fact.base, numbers) for peer, numbers in reports.items()}


def encode_confirmed(reports: Mapping[str, VersionVector], base: VersionVector) -> bytes:
    """Return the content of that fact."""
    return msgspec.msgpack.encode({peer: difference(held, base) for peer, held in reports.items()})


class PeerReport(NamedTuple):
    """What a connected member says.

    Attributes:
        vector: what it holds.
        is_compared: whether checksums have shown that its logs are the ones here, as far as both hold them.
        beginnings: how often either side has asked on this connection to be sent everything again.
        is_busy: whether entries are on their way to it, or a message of it has arrived in part.
    """

    vector: VersionVector
    is_compared: bool
    beginnings: int
    is_busy: bool


class PeerReports:
    """Reads the links, and changes nothing.

    Args:
        holdings: what this journal holds.
        members: the other replicas.
        neighbours: the links.
    """

    def __init__(self, holdings: Holdings, members: Members, neighbours: Neighbours) -> None:
        self._holdings = holdings
        self._members = members
        self._neighbours = neighbours

    def is_member(self, replica_id: str) -> bool:
        """Return whether a replica is another member."""
        return replica_id in self._members

    def of(self, peer: str) -> PeerReport | None:
        """Return the report of a peer; None if it is not connected, has not spoken, or is no member."""
        link = self._neighbours.get(peer)
        if link is None or link.is_guest or not link.holdings.is_known or peer not in self._members:
            return None
        is_compared = not (link.is_comparing or link.is_doubted(self._holdings.vector))
        is_busy = bool(link.delivery.on_the_way) or link.delivery.incoming.is_amid_message
        return PeerReport(self._held(link), is_compared, link.wanted + link.delivery.beginning, is_busy)

    def vector_of(self, peer: str) -> VersionVector | None:
        """Return what a connected member or guest says that it holds; None if it has not spoken."""
        link = self._neighbours.get(peer)
        return link.holdings.vector if link is not None and link.holdings.is_known else None

    def held_by_all(self) -> VersionVector:
        """Return the entries that this journal and every connected member hold."""
        vectors = {link.holdings.vector for link in self._neighbours.links if not link.is_guest}
        return meet_all([self._holdings.vector, *vectors])

    def _held(self, link: Link) -> VersionVector:
        # Each vector alone may say too much, so take their minimum. The link's vector also grows with the peer's
        # questions, which have no checksums. The member's vector also grows with what other replicas claim.
        return link.holdings.vector.meet(self._members.get(link.peer).vector)
