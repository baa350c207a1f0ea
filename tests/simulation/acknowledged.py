"""What a cluster has promised to its callers. This model uses nothing of the product.

Each addition has a token of its own, and a removal names the tokens that its caller saw. A write is acknowledged with a
number of copies. The model does not know where they are, so it assumes that each destroyed disk had one. A write with a
copy left is *safe*. Any other write may be there or not.
"""

from collections.abc import Callable
from dataclasses import dataclass, field


def majority_of(count: int) -> int:
    return count // 2 + 1


@dataclass(eq=False)
class Promise:
    """A write that a caller has tried.

    Attributes:
        copies: how many disks hold it at least; 0 if it was not acknowledged.
        wiped: how many more held it, until they were replaced with empty ones.
    """

    key: str
    added: set[int] = field(default_factory=set)
    removed: set[int] = field(default_factory=set)
    copies: int = 0
    wiped: int = 0

    def is_safe(self) -> bool:
        return self.copies > 0

    def reaches_each_majority(self, members: int) -> bool:
        """Return whether each majority read must show this write. An empty replica must not vouch for a read."""
        is_tolerated = self.wiped <= members - majority_of(members)
        return self.is_safe() and self.copies + self.wiped * is_tolerated + majority_of(members) > members


class Acknowledged:
    """All writes of a story."""

    def __init__(self) -> None:
        self.promises: list[Promise] = []

    def begin(self, key: str) -> Promise:
        self.promises.append(Promise(key))
        return self.promises[-1]

    def lose_a_disk(self, *, is_empty: bool) -> None:
        """Note that a disk was replaced with an empty one, or with a backup."""
        for promise in filter(Promise.is_safe, self.promises):
            promise.copies -= 1
            promise.wiped += is_empty

    def lose_too_many(self) -> None:
        """Note that more disks are empty at once than a majority tolerates. They look like a new cluster."""
        for promise in self.promises:
            promise.wiped = 0

    def hand_over(self) -> None:
        """Note that a replica has left. Its disk is gone, but another one holds what it held."""
        for promise in filter(Promise.is_safe, self.promises):
            promise.copies = max(1, promise.copies - 1)

    def spread(self, members: int) -> None:
        """Note that all members hold the same."""
        for promise in filter(Promise.is_safe, self.promises):
            promise.copies, promise.wiped = members, 0

    def check(self, reader: str, key: str, shown: set[int], is_due: Callable[[Promise], bool]) -> int:
        """Check that a value shows the writes that are due, and return how many these are."""
        tried = [promise for promise in self.promises if promise.key == key]
        due = list(filter(is_due, tried))
        lost = _added(due) - _removed(tried) - shown
        assert not lost, f"{reader} lacks the acknowledged tokens {sorted(lost)} of {key!r}"
        wrong = shown - (_added(tried) - _removed(due))
        assert not wrong, f"{reader} shows the removed tokens {sorted(wrong)} of {key!r}"
        return len(due)


def _added(promises: list[Promise]) -> set[int]:
    return {token for promise in promises for token in promise.added}


def _removed(promises: list[Promise]) -> set[int]:
    return {token for promise in promises for token in promise.removed}
