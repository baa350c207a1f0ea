"""The matrix clock: what each member is known to hold (Wuu and Bernstein, PODC 1984).

Its rows are grouped: members that are known to hold the same share one vector. In a cluster at rest there is one group,
however many members there are. While entries spread, there are as many groups as different vectors.

Invariant: a member is in at most one group. A member in no group is known to hold nothing.
"""

from collections.abc import Callable, ItemsView, Iterator

from crdts import VersionVector
from crdts.causality.large_vector import compact
from crdts.causality.version_vector import NOTHING_SEEN


class Matrix:
    """Vectors, and the sets of members that hold them, as bits of a roster.

    Attributes:
        changes: counts the changes.
    """

    def __init__(self) -> None:
        self._groups: dict[VersionVector, int] = {}  # for each vector, the bits of its members
        self.changes = 0

    def __iter__(self) -> Iterator[tuple[VersionVector, int]]:
        """Iterate over all vectors, each with the members that hold it."""
        return iter(self.groups())

    def __len__(self) -> int:
        return len(self._groups)

    def groups(self) -> ItemsView[VersionVector, int]:
        """Return all vectors, each with the members that hold it."""
        return self._groups.items()

    def of(self, bit: int) -> VersionVector:
        """Return what a member is known to hold."""
        for vector, members in self._groups.items():
            if members & bit:
                return vector
        return NOTHING_SEEN

    def set(self, bit: int, vector: VersionVector) -> bool:
        """Replace what a member is known to hold; return whether that changed anything."""
        members = self._groups.get(vector, 0)
        if members & bit:
            return False
        self.forget(bit)
        self._groups[vector] = members | bit
        self.changes += 1
        return True

    def raise_to(self, bits: int, vector: VersionVector) -> bool:
        """Add a vector to what members are known to hold; return whether that changed anything."""
        groups = self._groups
        bits &= ~groups.get(vector, 0)  # members that hold exactly this vector need no change
        if not bits:
            return False
        before = self.changes
        for known, members in list(groups.items()):
            both = members & bits
            if both:
                bits ^= both  # `bits` keeps the members whose group is not found yet
                merged = known.merge(vector)
                if merged is not known:
                    self._move(both, known, compact(merged))
                if not bits:
                    break
        if bits:  # these members were in no group
            groups[vector] = groups.get(vector, 0) | bits
            self.changes += 1
        return self.changes != before

    def forget(self, bits: int) -> None:
        """Forget what members are known to hold."""
        if self._groups:
            for vector, members in list(self._groups.items()):
                if members & bits:
                    self._keep(members & ~bits, vector)
                    bits &= ~members
                    if not bits:
                        break

    def renumber(self, renumber: Callable[[int], int]) -> None:
        """Change the numbers of all members, and forget members that get no new number."""
        renumbered = {vector: renumber(members) for vector, members in self._groups.items()}
        self._groups = {vector: members for vector, members in renumbered.items() if members}
        self.changes += 1

    def settle(self, current: Matrix, counted: int) -> None:
        """Copy what the `counted` members hold from `current`; keep what is known of all others."""
        settled: dict[VersionVector, int] = {}
        for vector, members in current.groups():
            if members & counted:
                settled[vector] = members & counted
        for vector, members in self._groups.items():
            if members & ~counted:
                settled[vector] = settled.get(vector, 0) | members & ~counted
        self._groups = settled

    def _move(self, bits: int, known: VersionVector, vector: VersionVector) -> None:
        """Move members from the group of `known` to the group of `vector`."""
        self._keep(self._groups[known] & ~bits, known)
        self._groups[vector] = self._groups.get(vector, 0) | bits
        self.changes += 1

    def _keep(self, left: int, vector: VersionVector) -> None:
        """Keep only some members in the group of a vector."""
        if left:
            self._groups[vector] = left
        else:
            del self._groups[vector]
        self.changes += 1
