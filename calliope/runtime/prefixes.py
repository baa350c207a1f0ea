"""`PrefixIndex`: finds the readers whose prefix a name begins with, without looking at any other reader."""

from collections import Counter
from collections.abc import Hashable, Iterator


class PrefixIndex[T: Hashable]:
    """Readers by their prefixes. A search takes one look-up for each length of a prefix; programs use few lengths."""

    def __init__(self) -> None:
        self._readers: dict[str, set[T]] = {}
        self._lengths = Counter[int]()  # how many of the prefixes have each length

    def __iter__(self) -> Iterator[T]:
        return (reader for readers in self._readers.values() for reader in readers)

    def add(self, prefix: str, reader: T) -> None:
        """Add a reader of a prefix."""
        if prefix not in self._readers:
            self._readers[prefix] = set()
            self._lengths[len(prefix)] += 1
        self._readers[prefix].add(reader)

    def discard(self, prefix: str, reader: T) -> None:
        """Remove a reader of a prefix, if it is there."""
        readers = self._readers.get(prefix)
        if readers is None:
            return
        readers.discard(reader)
        if not readers:
            del self._readers[prefix]
            self._lengths[len(prefix)] -= 1
            if not self._lengths[len(prefix)]:
                del self._lengths[len(prefix)]

    def count(self, prefix: str) -> int:
        """Return how many readers have exactly this prefix."""
        return len(self._readers.get(prefix, ()))

    def of(self, name: str) -> list[T]:
        """Return the readers whose prefix a name begins with."""
        found: list[T] = []
        for length in self._lengths:
            prefix = name[:length]
            # The slice of a shorter name is the whole name, which has had its turn or will have it.
            if prefix in self._readers and len(prefix) == length:
                found += self._readers[prefix]
        return found
