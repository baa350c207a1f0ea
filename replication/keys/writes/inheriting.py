"""`Inheriting`: lets the current log of a replica spend the `BoundedCounter` rights of its earlier logs.

Rights belong to a log. A replica begins a new log when its journal may be a restored backup, so the journal may show
rights that the replica has spent since. It therefore inherits them only after it has caught up with all members in this
run. It asks the members when such rights are first needed.

A replica that knows no other member never inherits: its backup may be older than its first contact.

What members are known to hold cannot replace their answers. A report may be older than a spending.
One that contains an entry of this run is new enough, but a hub passes on no report once it has closed the space.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Protocol

import anyio

from calliope.errors import JournalError
from calliope.flow.clock import Clock
from calliope.stores.replica.log_state import replica_id_of
from crdts import InsufficientRightsError
from crdts.causality.owners import Owners
from replication.core.agreement import Agreement
from replication.errors import QuorumTimeoutError
from replication.keys.key_space import KeySpace

ASKING_SECONDS = 24 * 3600.0
"""How long answers are collected. Each member must be connected together with this replica, but not all at once."""

PAUSE_SECONDS = 1.0
"""The pause before the members are asked again."""


class Cluster(Protocol):
    """What the protocol core knows of the members."""

    @property
    def member_count(self) -> int:
        """The number of replicas, this one included."""
        ...

    def member_logs(self) -> dict[str, str]:
        """Return the log that each member probably writes, this replica included; empty where it is not known."""
        ...

    def is_alive(self, replica_id: str) -> bool:
        """Return whether another member was heard recently, directly or through others."""
        ...


@dataclass(frozen=True, slots=True)
class Logs(Owners):
    """The owners on a node. It is immutable, so a value that was read before the catch-up never inherits."""

    member_logs: Callable[[], dict[str, str]]
    ask: Callable[[], None]
    is_caught_up: bool = False

    def __deepcopy__(self, memo: object) -> Logs:
        return self  # a deep copy of a value from `get` must not copy the node

    def __reduce__(self) -> tuple[type[Owners], tuple[()]]:
        return Owners, ()  # a pickled value leaves its node, like one from `to_bytes`

    def replica_of(self, owner: str) -> str:
        """Return the replica that writes a log."""
        return replica_id_of(owner)

    def receiver(self, replica_id: str) -> str:
        """Return the log of a member."""
        logs = self.member_logs()
        if replica_id_of(replica_id) not in logs:
            raise ValueError(
                f"rights can be transferred only to a member of the cluster, not to {replica_id!r:.100}; "
                f"members: {', '.join(sorted(logs)):.500}"
            )
        return logs.get(replica_id) or replica_id  # if this is not its current log, the receiver inherits them

    def may_inherit(self) -> bool:
        """Return whether the catch-up is over, and ask for it."""
        self.ask()
        return self.is_caught_up


class Inheriting:
    """Finds out when this replica may inherit, and sets `keys.owners` accordingly.

    Args:
        keys: the keys of the journal.
        agreement: catches up with other replicas.
        cluster: knows the members.
        clock: measures pauses.
    """

    def __init__(self, keys: KeySpace, agreement: Agreement, cluster: Cluster, clock: Clock) -> None:
        self._keys = keys
        self._agreement = agreement
        self._cluster = cluster
        self._clock = clock
        self._wanted = anyio.Event()
        self._allowed = anyio.Event()
        keys.owners = self._owners = Logs(cluster.member_logs, self._wanted.set)

    async def run(self) -> None:
        """Wait until rights of earlier logs are needed, then ask the members until all have answered."""
        await self._wanted.wait()
        while not self._allowed.is_set():
            with suppress(QuorumTimeoutError, JournalError):  # readers and writers get a journal's errors themselves
                await self.catch_up(ASKING_SECONDS)
            await self._clock.sleep(PAUSE_SECONDS)

    async def catch_up(self, timeout: float) -> None:
        """Wait until the keys show everything that all members hold.

        Raises:
            QuorumTimeoutError, JournalError: as for `Replicator.get`.
        """
        has_others = self._cluster.member_count > 1
        await self._agreement.caught_up("all", timeout)
        await self._keys.reach()
        if has_others:
            self._keys.owners = replace(self._owners, is_caught_up=True)
            self._allowed.set()

    async def resolves(self, error: BaseException, timeout: float) -> bool:
        """If an update lacked only the rights of earlier logs, wait for them; return whether it can be repeated."""
        if self._cluster.member_count == 1 or not needs_earlier_rights(error):
            return False
        with anyio.move_on_after(timeout):
            await self._allowed.wait()
        return self._allowed.is_set()


def needs_earlier_rights(error: BaseException | None) -> bool:
    """Return whether the rights of the replica's earlier logs would have prevented an error."""
    while error is not None and not isinstance(error, InsufficientRightsError):
        error = error.__context__  # maps and the HTTP API wrap the error
    return error is not None and error.available + error.withheld >= error.required
