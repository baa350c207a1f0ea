"""What the checks know about each replica, each entry, and each user who waits."""

from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.core.replica import ReplicaCore
from replication.testing.disk import Disk


class Checked(Protocol):
    """The parts of a replica that the checks use."""

    replica_id: str
    disk: Disk
    core: ReplicaCore | None
    is_working: bool

    @property
    def running(self) -> ReplicaCore:
        """The core."""
        ...

    @property
    def receiving_bytes(self) -> int:
        """The number of received bytes that are not stored yet."""
        ...


class Written(NamedTuple):
    """An entry, and the version that its writer held before writing it."""

    entry: LogEntry
    seen: VersionVector


class Wait(NamedTuple):
    """A user waits until enough replicas hold an entry."""

    log_id: str
    number: int
    needed: int
    is_majority: bool


class Asked(NamedTuple):
    """A user waits for everything that enough replicas held at a certain time. It must include `promised`."""

    needed: int
    held: dict[str, VersionVector]
    promised: VersionVector


@dataclass(slots=True)
class Known:
    """What the checks know about one replica.

    Attributes:
        ever: everything that was ever durable there.
        told: the version that it last reported to hold.
        durable: the version of its disk at the last check.
        stable: the highest version that it reported as stable.
    """

    ever: VersionVector = field(default_factory=VersionVector)
    told: VersionVector = field(default_factory=VersionVector)
    durable: VersionVector | None = None
    stable: VersionVector = field(default_factory=VersionVector)
