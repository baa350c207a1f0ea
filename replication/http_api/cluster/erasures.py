"""The erasures that are not finished, for `/erasures`, the metrics and the web page."""

from dataclasses import dataclass

from calliope.inspection import UnfinishedView, unfinished_views
from calliope.journal import Journal
from replication.node import Node


@dataclass(frozen=True)
class UnconfirmedReplica:
    """A replica, and how many notices about forgotten people it has not confirmed."""

    replica_id: str
    erasures: int


@dataclass(frozen=True)
class Unfinished:
    """What may still have data of forgotten people.

    Attributes:
        views: the views of this journal.
        replicas: the other replicas. Only a node with keys knows them.
        key_error: why the node cannot destroy keys; empty if it can.
    """

    views: list[UnfinishedView]
    replicas: list[UnconfirmedReplica]
    key_error: str


async def unfinished(journal: Journal, node: Node | None) -> Unfinished:
    """Return what may still have data of forgotten people."""
    views, shared = await unfinished_views(journal), journal.shared_keys
    if node is None or shared is None:
        return Unfinished(views, [], "")
    replicas = [
        UnconfirmedReplica(replica_id, len(undone))
        for replica_id, undone in sorted(shared.ledger.undone.items())
        if undone and replica_id != node.replica_id and replica_id not in shared.ledger.removed
    ]
    return Unfinished(views, replicas, node.erasure_error)
