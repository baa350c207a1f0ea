"""The words in which the log and the health check report a forked log."""

from calliope.stores.versioned import replica_of
from replication.complaints import printable
from replication.core.effects import Forked


def fork_report(forked: Forked) -> str:
    """Return which log has forked, what holds now, and what the operator can do."""
    peer, log_id, writer = map(printable, (forked.peer, forked.log_id, replica_of(forked.log_id)))
    return (
        f"log {log_id} has forked: replica {peer} holds another entry {forked.number} than this replica. Probably the "
        f"journal of {writer} was copied or restored together with its mark. This replica exchanges nothing with "
        f"{peer} and counts it for no quorum. Choose the replicas of one side, save what you need of their data, "
        "remove them from the cluster, and start them with an empty journal and a new replica_id"
    )
