"""The words in which the log and the health check report a forked log."""

from calliope.stores.versioned import replica_of
from replication.complaints import printable
from replication.core.effects import Forked


def fork_report(forked: Forked) -> str:
    """Return which log has forked, what holds now, and what the operator can do."""
    peer, log_id, writer = map(printable, (forked.peer, forked.log_id, replica_of(forked.log_id)))
    return (
        f"log {log_id} has forked: replica {peer} and this replica do not agree on its entry {forked.number}. "
        f"Probably {writer} was copied or restored together with its mark. This replica exchanges nothing with {peer} "
        "and counts it for no quorum. Each side may have the only copy of some writes, so keep all journals, and "
        'follow "If a log has forked" in docs/production/restarts.md'
    )
