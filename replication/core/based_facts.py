"""`BasedFact`: a fact with version vectors. With many logs, it names only those that differ from a stored *base*.

    NAME            the content with whole vectors, if the journal has few logs
    NAME/base/0 …   the parts of a compressed msgpack map {log id: number}: the journal's vector at some time
    NAME/changes    msgpack: [a hash of the base, the number of its parts, the content with differences]

In the differences, the number 0 removes a log.

Release 0.14.0 reads and writes only `NAME`. So `NAME` counts if it exists, and storing the changes deletes it.
Each fact has a base of its own, because a new base invalidates the changes until they are stored again. After a crash
in between, the fact is absent. Use this only for facts that may be lost.
"""

import zlib
from collections.abc import Callable, Mapping
from functools import lru_cache
from hashlib import blake2b

import msgspec

from crdts import VersionVector
from crdts.causality.large_vector import difference, with_difference
from crdts.causality.version_vector import NOTHING_SEEN
from replication.core.effects import Remember

BASED_FROM = 2_048
"""With fewer logs, whole vectors are cheap."""

REBASED_AFTER = 512
"""A base is replaced when so many logs differ from it, and one more for each so many of its logs."""

_PART_BYTES = 64 * 1024
"""To find the place of any fact, SQLite reads the whole of several others."""


def names_of(name: str) -> tuple[str, str]:
    """Return the names that a fact's content can have. Without them, its base means nothing."""
    return name, f"{name}/changes"


class BasedFact:
    """Knows what is stored of one fact.

    Args:
        name: that of the fact.
        facts: all facts that the journal remembers.
        ours: what the journal holds. The base shares its memory.

    Attributes:
        base: the vector from which the content differs; empty if the content has whole vectors.
        content: what was stored last; None if nothing was.
    """

    def __init__(self, name: str, facts: Mapping[str, bytes], ours: VersionVector = NOTHING_SEEN) -> None:
        self._name, self._changes_name = names_of(name)
        self.base, self.content = NOTHING_SEEN, facts.get(name)
        self._hash, self._part_count = b"", 0
        if self.content is None and self._changes_name in facts:
            base_hash, count, content = msgspec.msgpack.decode(facts[self._changes_name], type=tuple[bytes, int, bytes])
            packed = b"".join([facts.get(f"{name}/base/{place}", b"") for place in range(count)])
            if _hash_of(packed) == base_hash:
                self.base, self.content = _unpacked(packed, ours), content
                self._hash, self._part_count = base_hash, count

    def changed(self, ours: VersionVector, encode: Callable[[VersionVector], bytes]) -> list[Remember]:
        """Return what to store, in order; nothing if the content is the same. `encode` returns it for a base."""
        parts = self._rebased(ours) if self._needs_base(ours) else []
        earlier, self.content = self.content, encode(self.base)
        if self.content == earlier and not parts:
            return []
        if not self.base:
            return [Remember(self._name, self.content)]
        changes = Remember(self._changes_name, msgspec.msgpack.encode([self._hash, self._part_count, self.content]))
        return [*parts, changes, Remember(self._name, None)] if parts else [changes]

    def failed(self) -> None:
        """Note that a part could not be stored. The next change stores all parts."""
        self.base, self.content = NOTHING_SEEN, None

    def _needs_base(self, ours: VersionVector) -> bool:
        if len(ours) < BASED_FROM:
            return False
        return not self.base or len(difference(ours, self.base)) > REBASED_AFTER + len(ours) // REBASED_AFTER

    def _rebased(self, ours: VersionVector) -> list[Remember]:
        packed = zlib.compress(msgspec.msgpack.encode(ours.to_dict()), level=1)
        parts = [packed[start : start + _PART_BYTES] for start in range(0, len(packed), _PART_BYTES)]
        self.base, self._hash, self._part_count = ours, _hash_of(packed), len(parts)
        return [Remember(f"{self._name}/base/{place}", part) for place, part in enumerate(parts)]


def _hash_of(packed: bytes) -> bytes:
    return blake2b(packed, digest_size=8).digest()


@lru_cache(maxsize=1)  # a start reads one fact twice
def _unpacked(packed: bytes, ours: VersionVector) -> VersionVector:
    base, held = msgspec.msgpack.decode(zlib.decompress(packed), type=dict[str, int]), ours.to_dict()
    changed = {log_id: number for log_id, number in base.items() if number != held.get(log_id)}
    return with_difference(ours, changed | dict.fromkeys(held.keys() - base.keys(), 0))
