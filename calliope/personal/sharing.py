"""What readers and writers of replicated streams need from `calliope.shared_keys`, which is itself built on streams."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Protocol

Encrypt = Callable[[bytes, Sequence[str]], bytes]
"""Returns the box of a value that belongs to these subjects."""


class Arrivals(Protocol):
    """The keys that come from other replicas."""

    async def catch_up(self) -> None:
        """Store the keys that have reached the journal, and destroy those of people whom other replicas forgot."""
        ...

    def is_pending(self, key_id: bytes) -> bool:
        """Return whether a replica made this key, and it has not arrived here."""
        ...

    async def wait_for(self, key_ids: Collection[bytes], *, for_ever: bool) -> None:
        """Return when none of the keys is pending, or after some seconds unless `for_ever` is set."""
        ...


class Encrypting(Protocol):
    """Encrypts with keys that other replicas receive."""

    async def encoded[T](self, encode: Callable[[], T], replica_id: str, needs: Mapping[str, Any]) -> T:
        """Return the result of a function that encodes events with these `Needs`. It may be called several times."""
        ...

    def encrypted(self, content: bytes, subjects: Sequence[str]) -> bytes:
        """Return the box of a value. Only the function that `encoded` calls may use this."""
        ...
