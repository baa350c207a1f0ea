"""`SnapshotProgress`: how far a replica is that waits for a snapshot."""

from dataclasses import dataclass
from typing import Literal

from calliope.errors import shortened


@dataclass(frozen=True, slots=True)
class SnapshotProgress:
    """How far a snapshot is. Its total size is not known before it has arrived.

    Attributes:
        phase: "waiting" for a peer that can send it; receiving "keys" in the order of their names; receiving "entries"
            of the log, such as replicated events; "applying" all of it from the journal.
        peer: the peer that sends it; empty while none does.
        received_bytes: how many bytes of it have arrived since this node started.
        key: the large key that is arriving, or else the last key that has arrived; empty in other phases than "keys".
        percent: how much of the large key has arrived, or how much of the snapshot is applied; otherwise None.
        obstacle: why this replica keeps dropping what arrives; normally empty.
    """

    phase: Literal["waiting", "keys", "entries", "applying"]
    peer: str
    received_bytes: int
    key: str = ""
    percent: int | None = None
    obstacle: str = ""

    def __str__(self) -> str:
        if self.obstacle:
            return f"dropping a snapshot again and again: {self.obstacle}"
        received = f"{self.received_bytes:,} bytes received"
        if self.phase == "applying":
            return f"applying a snapshot: {self.percent}%"
        if self.phase == "waiting":
            return f"waiting for a peer that can send a snapshot: {received}"
        if self.percent is not None:
            received += f", {self.percent}% of the key {shortened(self.key)}"
        elif self.key:
            received += f", up to the key {shortened(self.key)}"
        return f"receiving the {self.phase} of a snapshot from {self.peer}: {received}"
