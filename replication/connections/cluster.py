"""A journal remembers the name of its cluster, so that a wrong configuration cannot send its data to another one.

The stored fact `cluster` is that name in UTF-8. A journal without it adopts the cluster of its next start.

A start with the default name and without any address names no cluster: programs open a journal in this way to work
alone. A journal without a cluster then adopts the default one only at its first connection, and a journal of another
cluster stays offline.
"""

import logging

from calliope.errors import JournalError
from calliope.limits import checked_text
from calliope.stores.replica.log_state import is_node_log
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.versioned import replica_of
from replication.core.based_facts import names_of
from replication.core.links.peer_reports import CONFIRMED
from replication.core.members.inherited import INHERITED, renamed
from replication.core.members.witnesses import WITNESSES
from replication.core.quorums.listed import LISTED
from replication.core.stability import HELD
from replication.errors import ConnectionLostError, WrongClusterError
from replication.transports.handshake import CLUSTER_BYTES_MAX
from replication.transports.protocol import DEFAULT_CLUSTER, Transport

CLUSTER = "cluster"

LAST_SYNCED = "last_synced"
"""The name of the fact with the time of the last sync: microseconds since 1970 UTC, in decimal digits."""

_OF_THE_OLD_CLUSTER = (*names_of(HELD), *names_of(CONFIRMED), LAST_SYNCED, "members", "fences", WITNESSES, LISTED)
"""Facts that a move deletes. Quorums would wait for the old members, and a fence would remove a namesake."""

_log = logging.getLogger("calliope.replication")


class JournalCluster:
    """Checks and stores the cluster of a node's journal.

    Args:
        transport: its attribute `cluster` names the cluster. Without that attribute nothing is checked.
        has_addresses: whether the node listens or has peers.
        move_from: the cluster that the journal may leave.
        offline: whether the node must connect to nothing.

    Attributes:
        offline: whether the node must connect to nothing; final after `enter`.

    Raises:
        TypeError, ValueError: an argument is invalid, or two contradict each other.
    """

    def __init__(self, transport: Transport, *, has_addresses: bool, move_from: str | None, offline: bool) -> None:
        self._name: str = getattr(transport, "cluster", "")
        if not isinstance(offline, bool):
            raise TypeError(f"offline must be True or False, not {offline!r:.100}")
        if offline and (has_addresses or move_from is not None):
            raise ValueError("an offline node connects to nothing: leave out listen, peers, transport and move_from")
        if move_from is not None:
            checked_text("move_from", move_from, CLUSTER_BYTES_MAX)
            if self._name in ("", move_from):
                raise ValueError(f"move_from={move_from!r} needs the name of another cluster to move to")
        self._move_from = move_from
        self._is_named = has_addresses or move_from is not None or self._name != DEFAULT_CLUSTER
        self._is_stored = not self._name
        self.offline = offline

    async def enter(self, store: ReplicaStore) -> dict[str, bytes]:
        """Check the cluster of a journal, and adopt or change it. Return the facts that the journal has afterwards.

        Raises:
            WrongClusterError: the journal belongs to another cluster. Nothing was changed.
        """
        facts = await store.remembered()
        if self.offline or not self._name:
            return facts
        known = facts.get(CLUSTER, b"").decode()
        self._is_stored = known == self._name
        if not self._is_named:
            self.offline = known not in ("", self._name)
            if self.offline:
                _log.info("this node stays offline: it was not given the name of its cluster, %r", known)
            return facts
        if not self._is_stored and (known or self._move_from is not None):
            if known and known != self._move_from:
                raise WrongClusterError(known, self._name)
            for name in _OF_THE_OLD_CLUSTER:  # the name comes last, so a crash leaves a move that can be repeated
                await store.remember(name, None)
                facts.pop(name, None)
            _log.warning("the journal moves from the cluster %r to %r, with all its data", self._move_from, self._name)
        await self._adopt(store)
        return facts

    async def enter_as(self, store: ReplicaStore, replica_id: str) -> dict[str, bytes]:
        """Do what `enter` does, and note if the journal had another replica id. Call it before a new log begins."""
        facts = await self.enter(store)
        if is_node_log(store.log_id) and replica_of(store.log_id) != replica_id:
            facts[INHERITED] = renamed(facts, replica_of(store.log_id), replica_id)
            await store.remember(INHERITED, facts[INHERITED])
        return facts

    async def before_connection(self, store: ReplicaStore) -> None:
        """Store the name of the cluster, unless the journal has it already.

        Raises:
            ConnectionLostError: the journal cannot be written, so this connection must not be served.
        """
        try:
            await self._adopt(store)
        except JournalError as error:
            raise ConnectionLostError(f"the name of the cluster cannot be stored: {error}") from error

    async def _adopt(self, store: ReplicaStore) -> None:
        if not self._is_stored:
            await store.remember(CLUSTER, self._name.encode())
            self._is_stored = True
