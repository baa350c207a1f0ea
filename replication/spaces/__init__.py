"""One server for many customers. A *space* is a cluster with its own journal, and a *hub* serves many on one port.

Start reading at `hub.py`.

    device ──► `reception` (handshake) ──► `guard` (what it may send) ──► the node of its space
    HTTP   ──► `routes` (token) ─────────────────────────────────────────► the HTTP API of that node
    `registry`: spaces, devices, secrets     `open_spaces`, `space`: open and close nodes     `due`: when to wake one
    `sleep`, `triage`: idle devices need no open space, not even after a restart
    `sightings`, `short_vectors`: when each device was seen, and what it held
    `restores`: what devices may bring back after a restore     `backups`: backups, restores and moves
"""

from replication.errors import SpaceError, SpaceUnavailableError
from replication.spaces.backups.placing import move_in, restore_hub, restore_space
from replication.spaces.backups.saving import HubBackup, back_up_hub, move_out
from replication.spaces.hub import Hub
from replication.spaces.nodes import Reader
from replication.spaces.registry import Registry
from replication.spaces.space import Space
from replication.spaces.tables import Device, SpaceSummary

__all__ = [
    "Device",
    "Hub",
    "HubBackup",
    "Reader",
    "Registry",
    "Space",
    "SpaceError",
    "SpaceSummary",
    "SpaceUnavailableError",
    "back_up_hub",
    "move_in",
    "move_out",
    "restore_hub",
    "restore_space",
]
