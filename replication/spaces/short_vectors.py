"""What the registry stores of a long vector: its sum, and the few numbers in which a device is ahead of its space.

    a device     {"~": the sum of its numbers, log id: its number in each log where the space had a smaller one, …}
    the space    {"~": the sum of its numbers, log id: its number in each log that the row of a device names, …}

In all other logs the device has at most what the space has. So it lacks something exactly if its sum is smaller.
A list of the logs that it lacks would grow for as long as the device is away, and for ever once it is revoked.
"""

import json
import sqlite3

from calliope.stores.versioned import replica_of
from crdts import VersionVector
from crdts.causality.large_vector import above, total_of
from replication.spaces.nodes import HUB_ID

SHORT_FROM = 2_048
"""A space with fewer logs stores whole vectors, which `triage.py` compares."""

_SUM = "~"  # no log has this id
_SHORT = f'{{"{_SUM}"'  # how a short vector begins
_GET = "SELECT held FROM sightings WHERE space = ? AND name = ?"
_PUT = "UPDATE sightings SET held = ? WHERE space = ? AND name = ?"


def stored_form(name: str, held: VersionVector | None, of_space: VersionVector | None) -> str | None:
    """Return the column `held` for a device or the hub. Without the vector of a large space, it is a whole vector."""
    if held is None:
        return None
    if of_space is None:
        return json.dumps(held.to_dict())
    total, lacking = total_of(held), of_space.beyond(held)
    if all(replica_of(log_id) == name for log_id in lacking):  # it need not confirm its own entries
        total += sum([number - held[log_id] for log_id, number in lacking.items()])
    return json.dumps({_SUM: total} | above(held, of_space))


def complete_space(connection: sqlite3.Connection, space_id: str, of_space: VersionVector) -> None:
    """Shorten the whole vectors that remain in the rows of a large space, and store the row of the space itself."""
    query = "SELECT name FROM sightings WHERE space = ? AND name != ? AND held NOT LIKE ?"
    for (name,) in connection.execute(query, (space_id, HUB_ID, f"{_SHORT}%")).fetchall():
        [held] = connection.execute(_GET, (space_id, name)).fetchone()  # one at a time: each has megabytes
        connection.execute(_PUT, (stored_form(name, VersionVector(json.loads(held)), of_space), space_id, name))
    query = "SELECT DISTINCT key FROM sightings, json_each(held) WHERE space = ? AND name != ? AND key != ?"
    numbers = {log_id: of_space[log_id] for (log_id,) in connection.execute(query, (space_id, HUB_ID, _SUM))}
    connection.execute(_PUT, (json.dumps({_SUM: total_of(of_space)} | numbers), space_id, HUB_ID))


def behind_and_ahead(name: str, held: str, of_space: str) -> tuple[bool | None, bool | None]:
    """Return whether a device is behind its space, and whether it is ahead, from the column `held` of both."""
    theirs, ours = VersionVector(json.loads(held)), VersionVector(json.loads(of_space))
    if not held.startswith(_SHORT):
        if _SUM in ours:  # the space has not been open since
            return None, None
        return any(replica_of(log_id) != name for log_id in ours.beyond(theirs)), not ours.descends(theirs)
    surplus = sum([number - ours[log_id] for log_id, number in theirs.without(_SUM).beyond(ours).items()])
    lacking = (ours[_SUM] or total_of(ours)) - (theirs[_SUM] - surplus)
    return lacking > 0, surplus > 0 or lacking < 0  # the sum of a space falls if it is restored
