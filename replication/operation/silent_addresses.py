"""`SilentAddresses`: reports the addresses in `peers` for which cleanup waits, although no member is known there.

Such an address may belong to a new node that already takes writes. So the stable version waits for it, unless this
node has known a removed member there (`core/quorums/listed.py`). Only an operator knows whether a node will come.

A node that reaches no member reports nothing: its network or its hub may be down, and `remove_peer` would cut it off.
The exception is the last member of a cluster, which has no member left to reach.
"""

import logging

import anyio

from calliope.runtime.system import monotonic
from replication.complaints import printable
from replication.connections.hubs import hub_of
from replication.connections.links import Links
from replication.core.replica import ReplicaCore

HELD_BACK = (
    "deleted and expired keys stay stored, and tombstones are not garbage-collected; start a node at this address, "
    "or call remove_peer and take the address out of peers"
)

CHECKS = 10
"""How often the addresses are checked within `report_silent_after_seconds`."""

REPEAT_FACTOR = 4
"""A warning is repeated when the silence has grown by this factor."""

logger = logging.getLogger("calliope.replication")


class SilentAddresses:
    """Watches the configured addresses that hold cleanup back.

    Args:
        core: knows the members, and whether more are expected.
        links: knows which replica has answered at each address.
    """

    def __init__(self, core: ReplicaCore, links: Links) -> None:
        self._core = core
        self._links = links
        self._since: dict[str, float] = {}

    def long_silent(self) -> dict[str, float]:
        """Return the addresses that have held cleanup back for long and still do, each with that time in seconds."""
        now, limit = monotonic(), self._core.settings.report_silent_after_seconds
        ages = {address: now - self._since.get(address, now) for address in self._awaited(now)}
        return {address: seconds for address, seconds in ages.items() if seconds >= limit}

    async def run(self) -> None:
        """Check the addresses and log warnings, until cancelled."""
        settings = self._core.settings
        reported: dict[str, float] = {}
        while True:
            await anyio.sleep(max(settings.gossip_interval_seconds, settings.report_silent_after_seconds / CHECKS))
            now = monotonic()
            self._since = {address: self._since.get(address, now) for address in self._awaited(now)}
            silent = self.long_silent()
            reported = {address: reported.get(address, 0.0) for address in silent}
            for address, seconds in silent.items():
                if seconds >= REPEAT_FACTOR * reported[address]:
                    reported[address] = seconds
                    logger.warning(
                        "no member has answered at peer address %s for %.0f seconds: %s",
                        printable(address),
                        seconds,
                        HELD_BACK,
                    )

    def _awaited(self, now: float) -> list[str]:
        """Return the configured addresses that may belong to an unknown replica for which the stable version waits."""
        core, connected = self._core, self._links.connections.keys()
        if not core.is_somebody_unknown or core.is_removed:
            return []
        ours, *others = core.members(now, removed_max=0, with_lag=False)
        hub = hub_of(core, now)
        needed = {hub} if hub else {member.replica_id for member in others}
        if not (needed & connected if needed else core.fences):
            return []
        # A member that is switched off has a report of its own, with other advice.
        # Our own address is reported: behind NAT it may never answer here, and it counts as a further replica.
        ids, addresses = {each.replica_id for each in (ours, *others)}, {each.address for each in others}
        answers = self._links.answers().items()
        silent = [address for address, replica_id in answers if replica_id not in ids and address not in addresses]
        return [address for address in silent if not core.is_of_removed(address)]
