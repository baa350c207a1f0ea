"""`warn_of_departed`: names the devices that are gone, and whose writes a restored journal lacks.

A device that has left may have been wiped. If no other device had received its writes, nothing brings them back.
"""

import logging

from calliope.journal import Journal
from calliope.runtime.threads import run_in_thread
from crdts import VersionVector
from replication.spaces.registry import Registry
from replication.spaces.tables import DeviceRow

_log = logging.getLogger("calliope.hub")


async def warn_of_departed(registry: Registry, space_id: str, name: str) -> None:
    """Compare the journal of a paused space with the writes that count of each device that has left or was revoked."""
    query = "SELECT * FROM devices WHERE space = ? AND fence IS NOT NULL ORDER BY name"
    gone = [DeviceRow(*values) for values in await registry.tables.rows(query, space_id)]
    file, held = registry.folder.journal(space_id), VersionVector()
    if len(gone) > 0 and await run_in_thread(file.exists):
        async with Journal.open(file, read_only=True) as journal:
            held = journal.store.vector
    if names := [device.name for device in gone if not held.descends(device.counted)]:
        _log.warning(
            "the restored journal of %s lacks writes of devices that have left or were revoked: %.500s. Only a device"
            " that had received them brings them back, so keep the replaced journal. `calliope repair` shows what only"
            " that one has",
            name,
            ", ".join(names),
        )
