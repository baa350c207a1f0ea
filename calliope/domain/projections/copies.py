"""What a projection and its target tell each other about the copy that a rebuild fills."""

from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from hashlib import blake2s
from typing import Any, Protocol, runtime_checkable

from calliope.domain.projections.errors import OffsetMovedError, ProjectionError
from calliope.domain.projections.target import Target


class UnusableCopyError(OffsetMovedError):
    """A rebuild cannot go on in its copy, and starts again."""

    def __init__(self, name: str, reason: str = "its copy was emptied, or another process has taken it") -> None:
        super().__init__(name, 0, 0)
        ProjectionError.__init__(self, name, f"starts its rebuild from zero, because {reason}")


@dataclass
class KeptCopy:
    """The terms on which a copy outlasts its rebuild. By default it does not.

    Attributes:
        facts: what its rows depend on beside the events, each under the words that say that it has changed.
        stays: whether the copy is kept when its block ends.
        obstacle: why no earlier copy is used.
    """

    facts: dict[str, object] = field(default_factory=dict)
    stays: bool = False
    obstacle: str = "no earlier attempt has left a copy"

    @property
    def fingerprint(self) -> str:
        """A digest of each fact. The copy stores this as the lineage of the row without a name."""
        return " ".join(blake2s(repr(each).encode(), digest_size=8).hexdigest() for each in self.facts.values())

    def accepts(self, stored: str | None) -> bool:
        """Return whether a copy with this fingerprint can be used. If not, note why."""
        digests = zip(self.facts, self.fingerprint.split(), (stored or "").split(), strict=False)
        self.obstacle = next((change for change, now, then in digests if now != then), self.obstacle)
        return bool(stored) and stored == self.fingerprint


@runtime_checkable
class Resumable(Protocol):
    """A target whose rebuild can outlast its process."""

    def _resuming(self, name: str, kept: KeptCopy) -> AbstractAsyncContextManager[Target[Any]]:
        """Like `rebuilding`, but add the definitions to the facts, and provide an earlier copy if it is accepted."""
        ...
