"""Finds what is wrong with a chunk of a snapshot, before anything of it is stored."""

from collections.abc import Callable
from itertools import pairwise

from replication.core.messages import SnapshotChunk
from replication.core.scrutiny import Scrutiny


def chunk_problem(chunk: SnapshotChunk, scrutiny: Scrutiny, has: Callable[[str], int]) -> str:
    """Return what the sender of a chunk did wrong; empty if nothing.

    Args:
        chunk: the chunk.
        scrutiny: finds what is wrong with an entry.
        has: returns the highest entry number of a log that is held or staged.
    """
    keys = [chunk.cursor.after_key or "", *[state.key for state in chunk.states]]
    # The takeover relies on this order to find the keys that the snapshot lacks, and treats those as deleted.
    if any(key >= following for key, following in pairwise(keys)):
        return "sent states that are not in the order of their keys"
    last: dict[str, int] = {}
    for entry in chunk.entries:
        log_id, number, cut = entry.log_id, entry.number, chunk.cut[entry.log_id]
        before = last.get(log_id, has(log_id))
        if problem := scrutiny.problem(entry):
            return problem
        # Up to the cut, operations come in states and only events as entries. After it, no number is missing.
        if number - 1 > max(before, cut) or (entry.kind != "events" and number <= cut):
            return f"sent {log_id}:{number} outside of its snapshot"
        last[log_id] = max(number, before)
    return ""
