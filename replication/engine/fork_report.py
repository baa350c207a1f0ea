"""The words in which the log and the health check report a forked log."""

from calliope.stores.versioned import replica_of
from replication.complaints import printable
from replication.core.effects import Forked, Uncompared


def fork_report(forked: Forked) -> str:
    """Return which log has forked, what holds now, and what the operator can do."""
    peer, log_id, writer = map(printable, (forked.peer, forked.log_id, replica_of(forked.log_id)))
    return (
        f"log {log_id} has forked: replica {peer} and this replica do not agree on its entry {forked.number}. "
        f"Probably {writer} was copied or restored together with its mark. This replica exchanges nothing with {peer} "
        "and counts it for no quorum. Each side may have the only copy of some writes, so keep all journals, and "
        'follow "If a log has forked" in docs/production/restarts.md'
    )


def uncompared_report(uncompared: Uncompared) -> str:
    """Return which log may have forked unnoticed, and what the operator can do."""
    return (
        f"replica {printable(uncompared.peer)} holds more of this replica's log {printable(uncompared.log_id)}, and "
        f"is too far ahead to compare entry {uncompared.number}. After the restore of a backup, that is harmless. If "
        "the mark or the memory of this machine was rolled back too, the log may have forked, and the last writes "
        "before this connection may be on no other replica: check them there, and write the missing ones again"
    )
