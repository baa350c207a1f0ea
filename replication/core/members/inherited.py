"""`Inherited`: the removals that a journal brings along when it is opened under another replica id.

The journal may come from a side of a partition that has removed the cluster to which it now returns. Its fences do not
say which side made them. So all of them are *in doubt*: they keep their replicas out here, but this replica tells them
only to peers that have them too. It takes the entries of these replicas that any member holds.

The doubt ends at the first peer that shows that it is the cluster to return to:

* It has removed the former id.
* Or it is, or introduces, a replica in doubt, and knows a removal that the journal did not bring. A replica that was
  only removed knows none.

The removals that this peer has stay. The other ones are *withdrawn*. Before that, a removal is withdrawn if a member
introduces that replica and no peer has the removal. Otherwise this replica would refuse entries that its peers send.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

import msgspec

from replication.core.message_fields import FENCES_MAX
from replication.core.messages import Digest, Introduction

INHERITED = "inherited"
"""The name of the fact that stores a `Record`."""


class Record(msgspec.Struct, array_like=True):
    """What a journal stores about its former ids.

    Attributes:
        former: all former ids.
        awaited: the ids that it has had since the doubt began, oldest first.
        doubted: the replicas whose removal is in doubt.
        withdrawn: the replicas whose removal was withdrawn.
    """

    former: set[str] = set()
    awaited: list[str] = []
    doubted: set[str] = set()
    withdrawn: set[str] = set()


def record_in(facts: Mapping[str, bytes]) -> Record:
    """Return the record among the facts of a journal; an empty one if the journal has had only one id."""
    return msgspec.msgpack.decode(facts[INHERITED], type=Record) if INHERITED in facts else Record()


def renamed(facts: Mapping[str, bytes], old_id: str, new_id: str) -> bytes:
    """Return the fact for a journal that changes its replica id. A repetition changes nothing."""
    record = record_in(facts)
    fenced = msgspec.msgpack.decode(facts.get("fences", b"\x80"), type=dict[str, msgspec.Raw])
    record.former = (record.former | {old_id}) - {new_id}
    # The journal may get back the id that it had before the doubt, for example after it was inspected under another id.
    # Its removals are then its own again.
    is_back = record.awaited[:1] == [new_id]
    record.doubted = set() if is_back else fenced.keys() - {new_id}
    awaited = dict.fromkeys([*record.awaited, old_id]) if record.doubted else {}
    record.awaited = [each for each in awaited if each != new_id]
    return _encode(record)


@dataclass(slots=True)
class _Said:
    """What the digests of one peer have said on its current connection.

    Attributes:
        fenced: the replicas that it reports as removed. If the peer itself is among them, it was removed.
        introduced: its introductions of replicas whose removal is in doubt.
    """

    fenced: set[str] = field(default_factory=set)
    introduced: dict[str, Introduction] = field(default_factory=dict)


class Inherited:
    """Collects what peers say about the removals in doubt.

    Attributes:
        record: what is stored.
    """

    def __init__(self) -> None:
        self.record = Record()
        self._said: dict[str, _Said] = {}

    def encoded(self) -> bytes:
        """Return the fact."""
        return _encode(self.record)

    def may_tell(self, peer: str, removed: str) -> bool:
        """Return whether a peer may be told of a removal."""
        return removed not in self.record.doubted or (peer in self._said and removed in self._said[peer].fenced)

    def forget(self, peer: str) -> None:
        """Forget what a peer has said on an earlier connection."""
        self._said.pop(peer, None)

    def hear(self, peer: str, digest: Digest) -> set[str]:
        """Note what a digest says. Return the removals in doubt that the peer names for the first time."""
        said, doubted = self._said.setdefault(peer, _Said()), self.record.doubted
        new = {fence.replica_id for fence in digest.fences} - said.fenced
        said.fenced |= new
        said.introduced |= {each.replica_id: each for each in digest.introductions if each.replica_id in doubted}
        return new & doubted

    def is_settled_by(self, peer: str, digest: Digest) -> bool:
        """Return whether a peer has shown, with this digest and earlier ones, that it is the cluster to return to."""
        said, record = self._said[peer], self.record
        if has_more_fences(digest) or peer in said.fenced:
            return False  # we may not know all its removals: more may follow, and a removed peer tells only its own
        # The two cases at the head of this module: the peer has removed a former id; or it counts a replica in doubt as
        # a member, and knows a removal that the journal did not bring.
        disagrees = peer in record.doubted or not said.fenced.issuperset(said.introduced)
        return not said.fenced.isdisjoint(record.awaited) or (disagrees and not said.fenced <= record.doubted)

    def withdraw_disputed(self, peer: str, digest: Digest) -> list[Introduction]:
        """Withdraw the removals of the replicas that a member has introduced; return these introductions."""
        said, record = self._said[peer], self.record
        if has_more_fences(digest) or peer in said.fenced or peer in record.doubted:
            return []
        # A removal that any connected peer has too stays in doubt.
        disputed = record.doubted.intersection(said.introduced).difference(*[one.fenced for one in self._said.values()])
        record.doubted -= disputed
        record.withdrawn |= disputed
        if not record.doubted:
            record.awaited = []
        return [said.introduced[each] for each in sorted(disputed)]

    def settle(self, peer: str) -> tuple[set[str], set[str], Iterable[Introduction]]:
        """End the doubt. Return the removals that stay, those that are withdrawn, and the peer's introductions."""
        said, record = self._said[peer], self.record
        kept, withdrawn = record.doubted & said.fenced, record.doubted - said.fenced
        self.record = Record(record.former, withdrawn=record.withdrawn | withdrawn)
        self._said = {}
        return kept, withdrawn, said.introduced.values()


def has_more_fences(digest: Digest) -> bool:
    """Return whether the sender of a digest may have fences that did not fit in it."""
    return len(digest.fences) >= FENCES_MAX


_encode = msgspec.msgpack.Encoder(order="deterministic").encode
