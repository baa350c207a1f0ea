"""Decides whether a `tidy` is worth it, and how much it forgets.

Only a very late operation can notice that something was forgotten. So a small key keeps all of its removed pieces, and
a busy one keeps the newer half of them. The pieces are weighed by tidying a copy of the state.
"""

import sys
from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping

from calliope.runtime.threads import run_in_thread
from calliope.stores.versioned import replica_of
from crdts import Crdt, VersionVector
from replication.keys.states.key_state import KeyState

LARGE_BYTES = 64 * 1024
"""A larger state is weighed in a thread, and only after its size has changed by an eighth."""

STEPS_A_DOUBLING = 4
"""How finely the number of kept operations is chosen."""


async def worth_tidying(
    state: KeyState, held: Mapping[str, VersionVector], garbage_bytes: int
) -> dict[str, VersionVector]:
    """Return `version_to_tidy` for each type of a key that has one."""
    byte_count = state.byte_count
    is_large = byte_count >= LARGE_BYTES
    if is_large and abs(byte_count - state.weighed_bytes) < byte_count // 8:
        return {}
    found = {}
    for name, version in held.items():
        value = state.typed(name).shown
        if is_large:
            chosen = await run_in_thread(version_to_tidy, value.copy(), version, garbage_bytes)
        else:
            chosen = version_to_tidy(value, version, garbage_bytes)
        if chosen is not None:
            found[name] = chosen
    state.weighed_bytes = 0 if found else byte_count
    return found


def version_to_tidy(value: Crdt, held: VersionVector, garbage_bytes: int) -> VersionVector | None:
    """Return the version that contains about the older half of the removed pieces; None if they are too few.

    Args:
        value: the state of a key.
        held: its operations that all replicas hold.
        garbage_bytes: the removed pieces must take more bytes than this, and more than the rest of the state.
    """
    byte_count = len(value.to_bytes())

    def freed(version: VersionVector) -> int:
        copied = value.copy()
        copied.tidy(version, most=sys.maxsize)
        return byte_count - len(copied.to_bytes())

    garbage = freed(held) if byte_count > garbage_bytes else 0
    if garbage <= max(garbage_bytes, byte_count - garbage):
        return None
    steps = range(STEPS_A_DOUBLING * sum(held.values()).bit_length() + 1)
    counts = sorted({0, *(int(2 ** (step / STEPS_A_DOUBLING)) for step in steps)})
    too_many = bisect_left(counts, 1, lo=1, key=lambda count: 2 * freed(_without_newest(held, count)) < garbage)
    return _without_newest(held, counts[too_many - 1])


def _without_newest(version: VersionVector, count: int) -> VersionVector:
    """Return a version without the newest operations of each replica. It lists a replica's later logs last."""
    kept: Counter[str] = Counter()
    older = {}
    for log_id, counter in reversed(list(version.items())):
        replica_id = replica_of(log_id)
        newest = min(counter, count - kept[replica_id])
        kept[replica_id] += newest
        if newest < counter:
            older[log_id] = counter - newest
    return VersionVector(older)
