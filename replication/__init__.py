"""Replication between machines: nodes, the gossip replicator and the command line.

Start reading at `node.py`.
"""

from crdts.causality.log_vector import LogVector
from replication.core.agreement import Replicas
from replication.core.exchange.transfers import CatchUp, Transfer
from replication.core.replica import MemberReport as Member
from replication.core.settings import Settings
from replication.core.snapshots.progress import SnapshotProgress
from replication.errors import (
    ConnectionLostError,
    HandoverError,
    KeyTypeError,
    ListenError,
    MalformedMessageError,
    PeerError,
    PeerRefusedError,
    QuorumTimeoutError,
    ReplicaRemovedError,
    ReplicationError,
    RequestIdError,
    StaleValueError,
    TooManyRequestsError,
    UnconfirmedExpiryError,
    UnreadableKeyError,
    VersionNotKeptError,
    WriteRefusedError,
    WrongClusterError,
)
from replication.keys.following.key_changes import KeyChange, KeyCopy
from replication.keys.following.mirror import Mirror
from replication.keys.following.updates import EndOfPresent, UnreadableKey, Update
from replication.keys.replicator import Replicator
from replication.keys.version_token import VersionToken
from replication.keys.writes.history import KeyHistory
from replication.keys.writes.request_id import RequestId
from replication.node import Node
from replication.operation.unsynced import Unsynced

__all__ = [
    "CatchUp",
    "ConnectionLostError",
    "EndOfPresent",
    "HandoverError",
    "KeyChange",
    "KeyCopy",
    "KeyHistory",
    "KeyTypeError",
    "ListenError",
    "LogVector",
    "MalformedMessageError",
    "Member",
    "Mirror",
    "Node",
    "PeerError",
    "PeerRefusedError",
    "QuorumTimeoutError",
    "ReplicaRemovedError",
    "Replicas",
    "ReplicationError",
    "Replicator",
    "RequestId",
    "RequestIdError",
    "Settings",
    "SnapshotProgress",
    "StaleValueError",
    "TooManyRequestsError",
    "Transfer",
    "UnconfirmedExpiryError",
    "UnreadableKey",
    "UnreadableKeyError",
    "Unsynced",
    "Update",
    "VersionNotKeptError",
    "VersionToken",
    "WriteRefusedError",
    "WrongClusterError",
]
