"""The roster: all known replicas, each with a number, so that a set of replicas is one integer with a bit for each.

Two replicas that know the same members give them the same numbers, in the order of their ids. So a set of a thousand
replicas takes 125 bytes in a message, and one operation joins two sets. One fingerprint shows whether two replicas know
the same members, and another one whether they know them in the same incarnations. While the fingerprints differ, the
replicas introduce members to each other.

A fingerprint is a sum over members, so that adding or removing one costs the same for any number of members (Bellare
and Micciancio, "A New Paradigm for Collision-Free Hashing", EUROCRYPT 1997, section 5).
"""

from collections.abc import Callable, Iterable
from functools import lru_cache
from hashlib import blake2b
from operator import itemgetter

FINGERPRINT_BITS = 63

INCARNATION_MAX = 2**53
"""A report of a higher incarnation is ignored, and fingerprints treat all higher ones alike. Journals of release 0.2.4
count on from a little over 2**51."""

Renumber = Callable[[int], int]
"""Converts the bits of a set from the old numbers to the new ones."""


class Roster:
    """Numbers all known replicas, ourselves included.

    Args:
        replica_id: our replica id.

    Attributes:
        ids: all replicas, in the order of their numbers.
        numbers: the number of each replica.
        everybody: the bits of all replicas.
        is_sorted: whether the numbers are in the order of the ids; see `arrange`.
        fingerprint: equal for rosters with the same members, and almost certainly different for others.
        incarnations: equal for rosters with the same members in the same incarnations.
    """

    def __init__(self, replica_id: str) -> None:
        self.ids = [replica_id]
        self.numbers = {replica_id: 0}
        self.everybody = 1
        self._incarnations = {replica_id: 0}
        self.fingerprint = self.incarnations = _fingerprint(replica_id, 0)
        self.is_sorted = True

    def __contains__(self, replica_id: object) -> bool:
        return replica_id in self.numbers

    def incarnation(self, replica_id: str) -> int:
        """Return the incarnation of a replica; 0 if it has not been heard."""
        return self._incarnations[replica_id]

    def bit(self, replica_id: str) -> int:
        """Return the bit of a replica."""
        return 1 << self.numbers[replica_id]

    def bits(self, replica_ids: Iterable[str]) -> int:
        """Return the bits of the given replicas; unknown ones are skipped."""
        numbers, bits = self.numbers, 0
        for replica_id in replica_ids:
            number = numbers.get(replica_id)
            if number is not None:
                bits |= 1 << number
        return bits

    def ids_of(self, bits: int) -> list[str]:
        """Return the replicas that bits stand for, lowest bit first."""
        found = []
        while bits:
            lowest = bits & -bits
            found.append(self.ids[lowest.bit_length() - 1])
            bits ^= lowest
        return found

    def add(self, replica_id: str, incarnation: int = 0) -> None:
        """Give a new replica a number. `arrange` may change it."""
        if replica_id < self.ids[-1]:
            self.is_sorted = False
        self.numbers[replica_id] = len(self.ids)
        self.ids.append(replica_id)
        self.everybody = self.everybody << 1 | 1
        self._incarnations[replica_id] = incarnation
        self.fingerprint = _sum(self.fingerprint, _fingerprint(replica_id, 0))
        self.incarnations = _sum(self.incarnations, _fingerprint(replica_id, incarnation))

    def incarnate(self, replica_id: str, incarnation: int) -> None:
        """Note the incarnation of a replica."""
        known = self._incarnations[replica_id]
        self.incarnations = _sum(
            self.incarnations, _fingerprint(replica_id, incarnation) - _fingerprint(replica_id, known)
        )
        self._incarnations[replica_id] = incarnation

    def remove(self, replica_id: str) -> Renumber:
        """Remove a replica; return how the numbers of the others change."""
        known = self._incarnations.pop(replica_id)
        self.fingerprint = _sum(self.fingerprint, -_fingerprint(replica_id, 0))
        self.incarnations = _sum(self.incarnations, -_fingerprint(replica_id, known))
        return self._number([other for other in self.ids if other != replica_id])

    def arrange(self) -> Renumber | None:
        """Number all replicas in the order of their ids, as every equal roster does; return None if nothing changes."""
        if self.is_sorted:
            return None
        self.is_sorted = True
        return self._number(sorted(self.ids))

    def _number(self, ids: list[str]) -> Renumber:
        """Number replicas in a new order. The result reorders the binary digits of a set in the same way."""
        size, before = len(self.ids), self.numbers
        places = [size - 1 - before[replica_id] for replica_id in reversed(ids)]  # the highest digit comes first
        choose = itemgetter(*places) if len(places) > 1 else lambda digits: digits[places[0]]
        self.ids, self.everybody = ids, (1 << len(ids)) - 1
        self.numbers = {replica_id: number for number, replica_id in enumerate(ids)}
        return lambda bits: int("".join(choose(format(bits, f"0{size}b"))), 2) if bits else 0


def _sum(fingerprint: int, number: int) -> int:
    return (fingerprint + number) % (1 << FINGERPRINT_BITS)


@lru_cache(maxsize=65_536)
def _fingerprint(replica_id: str, incarnation: int) -> int:
    digest = blake2b(f"{min(incarnation, INCARNATION_MAX)} {replica_id}".encode(), digest_size=8).digest()
    return int.from_bytes(digest) >> (64 - FINGERPRINT_BITS)
