"""`Listed`: which replicas the addresses in `peers` stand for.

An address that has not answered may belong to a new replica, so quorums and the stable version wait for it. They must
not wait for the address of a removed member. So the journal remembers which replica was last found at each address:
the one that answered there, or else the member that announced this address.

Counting each silent address would leave the survivor of two replicas without a majority. Discounting one address for
each removal would leave out a new replica.
"""

from collections.abc import Iterable, Mapping

import msgspec

from replication.core.effects import Effects, Remember
from replication.core.members.members import Members
from replication.core.quorums.tally import Tally

LISTED = "listed"
"""The name of the fact that maps addresses in `peers` to replica ids."""


class Listed:
    """Tells the tally which replicas to expect.

    Args:
        replica_id: our replica id.
        members: the other replicas.
        tally: counts the replicas.
        addresses: the addresses in `peers` at the start.
        fact: the fact `LISTED`, if the journal has it.
    """

    def __init__(
        self, replica_id: str, members: Members, tally: Tally, addresses: Iterable[str], fact: bytes | None
    ) -> None:
        self._replica_id = replica_id
        self._members = members
        self._tally = tally
        self._addresses = set(addresses)
        self._found = msgspec.msgpack.decode(fact, type=dict[str, str]) if fact else {}
        # An address that was taken out may return for another replica. But a start without any address says nothing:
        # the program only works alone, or calls `add_peer` later.
        self._is_stored = not self._addresses or self._addresses.issuperset(self._found)
        if self._addresses:
            self._found = {address: each for address, each in self._found.items() if address in self._addresses}
            self._count()

    def is_of_removed(self, address: str) -> bool:
        """Return whether the replica that was last found at an address was removed."""
        return self._found.get(address) in self._members.fences

    def set(self, answers: Mapping[str, str | None]) -> None:
        """Take all addresses in `peers`, each with the replica that last answered there in this run, or None."""
        dropped, self._addresses = self._addresses - answers.keys(), set(answers)
        kept = {address: each for address, each in self._found.items() if address not in dropped}
        self._change_to(kept | {address: each for address, each in answers.items() if each is not None})

    def note_announced(self) -> None:
        """Take the addresses that members have announced. Call it before a removal, which forgets that address."""
        if unknown := self._addresses - self._found.keys():
            announced = self._members.addresses.items()
            self._change_to(self._found | {address: each for each, address in announced if address in unknown})

    def store(self, effects: Effects) -> None:
        """Store the fact if it has changed."""
        if not self._is_stored:
            self._is_stored = True
            effects.persist.append(Remember(LISTED, msgspec.msgpack.encode(self._found, order="deterministic")))

    def failed(self, remember: Remember) -> None:
        """Note that a fact could not be stored."""
        self._is_stored &= remember.name != LISTED

    def _change_to(self, found: dict[str, str]) -> None:
        self._is_stored &= found == self._found
        self._found = found
        self._count()

    def _count(self) -> None:
        found = [self._found.get(address) for address in self._addresses]
        others = {each for each in found if each is not None and each != self._replica_id}
        self._tally.expect(1 + len(others) + found.count(None), others)
