"""A device that reaches its hub over a narrow link, and backlogs for them. The benchmarks use them too."""

from pathlib import Path
from typing import Any

from tests.integration.releases.driver import Replica, Site
from tests.integration.releases.ledger import Ledger

BYTES_A_SECOND = 2500
"""20 kbit/s."""

ROUND_TRIP_SECONDS = 0.6

FORMS = ("entries", "snapshot", "event")

DEFAULTS = {"gossip_interval_seconds": 0.5}
"""Undoes the settings of `program.py`."""


def started_hub(site: Site, release: Path, settings: dict[str, Any] = DEFAULTS) -> Replica:
    hub = site.hub().start(release, settings=settings)
    hub.do("add_space")
    return hub


def write_backlog(replica: Replica, form: str, size: int) -> dict[str, int]:
    """Write so many random bytes, and return what the replica holds. For a snapshot, it must know of no peer."""
    if form == "snapshot":
        Ledger().fill_log(replica)
        replica.do("update", "large", "LWWRegister", "assign", "")
    replica.do("attach", *((1, size) if form == "event" else (size // 1000, 1000)))
    if form == "snapshot":
        replica.compact()
    return replica.do("held")


def holds(replica: Replica, held: dict[str, int]) -> bool:
    own = replica.do("held")
    return all(own.get(log_id, 0) >= count for log_id, count in held.items())
