"""Refuses the replicated events of other processes once the journal's node was removed: they would reach no replica.

The node stores its own removal among the fences, and a guest (`authorship.py`) reads them within its transaction. So
the refusal needs no state of its own, and ends when a node gives the journal another replica id or another cluster.
"""

from functools import lru_cache

import msgspec

from calliope.errors import ReadOnlyJournalError

FENCES = "fences"
"""The name of the fact that has a map whose keys are the removed replicas."""

KEYS_STREAM_ID = "calliope:keys"
"""This stream is never refused: `forget` writes to it, and must work on every journal that has personal data."""


def check_not_removed(replica_id: str, fences: bytes | None) -> None:
    """Check that the fact `FENCES` does not name the journal's replica.

    Raises:
        ReadOnlyJournalError: it does.
    """
    if fences and replica_id in _removed(fences):
        raise ReadOnlyJournalError(
            f"replica {replica_id!r} was removed from the cluster, so its journal takes no replicated events; nothing"
            " was written. Start a node with another replica_id on this journal, or write to another replica"
        )


@lru_cache(maxsize=8)
def _removed(fences: bytes) -> frozenset[str]:
    return frozenset(msgspec.msgpack.decode(fences, type=dict[str, msgspec.Raw]))
