"""What members were known to hold before this start.

Without it, nothing would become stable until every member was heard in the same run of this replica. Where devices
connect on different days and this replica restarts in between, that never happens.

The recalled vectors count only for the stable version. Peers are told that version, never the vectors. A quorum needs a
new report, because the member's disk may have been restored since.

The stored form names each log once, and each vector once:

    [[log id, …], [[[number of each log, …], {replica id: incarnation, …}], …]]
"""

from collections.abc import Mapping
from itertools import repeat
from typing import NamedTuple

import msgspec

from crdts import VersionVector

NUMBERS_MAX = 65_536
"""How many entry numbers are stored at most. If the members' vectors have more, the earlier record stays."""


class Held(NamedTuple):
    """A vector of a member that counts for the stable version, and the incarnation in which it counts."""

    incarnation: int
    vector: VersionVector


def encode_held(held: Mapping[str, Held]) -> bytes | None:
    """Return the stored form of what members hold; None if it is too large."""
    groups: dict[VersionVector, dict[str, int]] = {}
    for replica_id, (incarnation, vector) in sorted(held.items()):
        groups.setdefault(vector, {})[replica_id] = incarnation
    if any(len(vector) * len(groups) > NUMBERS_MAX for vector in groups):
        return None  # the check below would fail too; this one saves collecting and sorting the logs
    logs = sorted({log_id for vector in groups for log_id in vector})
    if len(logs) * len(groups) > NUMBERS_MAX:
        return None
    rows = [[[*map(vector.to_dict().get, logs, repeat(0))], incarnations] for vector, incarnations in groups.items()]
    return msgspec.msgpack.encode([logs, rows])


def decode_held(fact: bytes) -> dict[str, Held]:
    """Return what members held, from the stored form."""
    logs, groups = msgspec.msgpack.decode(fact, type=tuple[list[str], list[tuple[list[int], dict[str, int]]]])
    held: dict[str, Held] = {}
    for numbers, incarnations in groups:
        vector = VersionVector({log_id: number for log_id, number in zip(logs, numbers, strict=True) if number})
        held |= {replica_id: Held(incarnation, vector) for replica_id, incarnation in incarnations.items()}
    return held
