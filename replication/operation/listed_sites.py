"""`ListedSites`: whether a new journal holds what the replica at each address in `peers` holds.

A majority of these sites is not enough for a home, because all of them may have new disks. Each address needs one of
three proofs:

* the replica's own report;
* what other members say it holds, so that a site can join while another one is switched off for a week;
* a read at "all", so that a site behind a firewall, or with another address than the listed one, counts.

Addresses count, not members: a new laptop must not wait for sleeping laptops. And only homes wait, not readiness:
otherwise pods that start in order would never start.
"""

from collections.abc import Iterable
from contextlib import suppress

from calliope.stores.replica_store import ReplicaStore
from crdts import VersionVector
from replication.core.replica import ReplicaCore
from replication.engine.engine import Engine
from replication.errors import QuorumTimeoutError
from replication.operation.readiness import Readiness

READ_SECONDS = 2.0
"""How long one read at "all" may take. The site is not stored meanwhile."""


class ListedSites:
    """Collects the proofs while a home is behind.

    Args:
        core: the protocol.
        engine: knows the members, and reads from them.
        readiness: knows which replica is at which address.
        store: the journal's store.
    """

    def __init__(self, core: ReplicaCore, engine: Engine, readiness: Readiness, store: ReplicaStore) -> None:
        self._core, self._engine, self._readiness, self._store = core, engine, readiness, store
        self._reports: dict[str, VersionVector] = {}  # the peer may be gone when the last of these entries is stored
        self._has_read_all = False

    @property
    def holds_any_report(self) -> bool:
        """Whether the journal holds what at least one peer has reported."""
        return any(map(self._store.vector.descends, self._reports.values()))

    def hear(self, peer: str, held: VersionVector, *, has_lost: bool) -> None:
        """Note what a peer says it holds. `has_lost` is whether this journal has ever been shown to lack entries."""
        # A busy peer's later reports are always ahead, so one that has arrived stays. It may be from before a loss.
        if has_lost or peer not in self._reports or not self._store.vector.descends(self._reports[peer]):
            self._reports[peer] = held

    def forget_reports(self) -> None:
        """Drop the reports, because the home has caught up."""
        self._reports.clear()

    def unproven(self, excused: Iterable[str] = ()) -> list[str]:
        """Return the addresses without a proof, except those of some replicas."""
        if self._has_read_all:
            return []
        # An empty site can introduce a full one before it says what that holds. So an empty vector proves nothing.
        members = self._engine.members(removed_max=0, with_lag=False)
        said = [(member.replica_id, member.vector) for member in members if member.vector]
        held = [peer for peer, vector in [*said, *self._reports.items()] if self._store.vector.descends(vector)]
        return self._readiness.addresses_without({self._core.replica_id, *held, *excused})

    async def try_to_read_all(self) -> None:
        """Fetch what all members hold, if all are known and alive."""
        members = self._engine.members(removed_max=0, with_lag=False)
        if len(members) > 1 and not self._core.is_somebody_unknown and all(each.state == "alive" for each in members):
            with suppress(QuorumTimeoutError):
                await self._engine.agreement.caught_up("all", READ_SECONDS)
                self._has_read_all = not self._core.is_somebody_unknown
