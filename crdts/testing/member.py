"""One replica under test, and the commands that it has seen."""

from dataclasses import dataclass
from typing import Any

from crdts.testing.rendering import rendered


@dataclass(slots=True, eq=False)
class Member:
    """One replica of a cluster under test.

    Attributes:
        name: its replica id.
        replica: the CRDT itself; another object replaces it when it is read from bytes or copied.
        seen: the indices of the commands that it has seen, as the bits of one integer.
        shown: its value, printed after its last step.
        suspected: the rule for its latest step that was no call and no delivery, such as a merge. Empty if it has none.
        origin: the lines of the steps that made it, if the story has forgotten them.
    """

    name: str
    replica: Any
    seen: int
    shown: str
    suspected: str = ""
    origin: tuple[str, ...] = ()

    def __str__(self) -> str:
        return self.name

    @classmethod
    def of(cls, name: str, replica: Any, seen: int = 0) -> Member:
        """Return a member for a replica that has seen `seen`."""
        return cls(name, replica, seen, rendered(replica.value))

    def kept(self) -> Member:
        """Return a copy of this member. It shares nothing with the original if the type's `copy` is correct."""
        return Member(self.name, self.replica.copy(self.name), self.seen, self.shown, self.suspected, self.origin)
