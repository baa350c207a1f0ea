"""`NewestTimes`: makes sure that this replica knows the newest expiry times before it deletes a key.

Another replica may have renewed or cancelled a time, and a deletion cannot be taken back. So after the time
has passed, this replica must catch up: with all members before a deletion in the background, and with a majority before
an update. One of these holds each time that a majority has stored. In a space, the hub holds it.

Members need not be connected at the same time. If too few are, this replica writes a *roll call* to its log. Once that
entry is stable, every member has answered it, and this replica holds what they had written by then.

The only member cannot ask, but its journal may be a backup from before the others joined. So after the start of a new
log it gives them time to connect. An update waits for that only after signs of a restore.
"""

from collections.abc import Callable
from math import inf
from typing import Protocol

import anyio

from calliope.flow.clock import Clock
from calliope.stores.versioned import replica_of
from crdts import LWWMap
from replication.core.agreement import Agreement, Replicas
from replication.core.quorums.quorum import required
from replication.errors import QuorumTimeoutError
from replication.keys.expiry_times import EXPIRY
from replication.keys.key_space import KeySpace
from replication.keys.writes.inheriting import Cluster
from replication.keys.writes.updating import Updating

ROLL_CALLS = f"{EXPIRY}roll-calls"
"""The key with the last roll call of each replica: a time that had passed when the replica wrote it. The replica ids
in this map are bytes, so that they are not taken for keys that expire."""

CATCHING_UP_SECONDS = 5.0
"""How long to wait for the times that other replicas have set, if no caller has given a timeout."""


class Members(Protocol):
    """What the protocol core knows of the members."""

    @property
    def hub(self) -> str:
        """The hub of this replica's space, which may be this replica; empty if none is known."""
        ...

    @property
    def is_behind(self) -> bool:
        """Whether a member is known to hold entries that this journal lacks."""
        ...


class NewestTimes:
    """Catches up with the replicas that may have set other times.

    Args:
        keys: the keys of the journal.
        updating: writes roll calls.
        agreement: catches up with other replicas, and knows the stable version.
        clock: measures how long this replica has run.
        cluster: knows the members. Without it, this replica is the only one.
        members: knows the hub, and whether this replica is behind. Without it, an update asks all members.
        may_meet_unknown_peers: whether replicas that the journal does not know may connect to this one.
        is_restored: whether the journal shows signs of a restore.
    """

    def __init__(
        self,
        keys: KeySpace,
        updating: Updating,
        agreement: Agreement,
        clock: Clock,
        cluster: Cluster | None,
        members: Members | None,
        *,
        may_meet_unknown_peers: bool,
        is_restored: bool,
    ) -> None:
        self.is_restored = is_restored
        self._keys = keys
        self._updating = updating
        self._agreement = agreement
        self._clock = clock
        self._cluster = cluster
        self._members = members
        self._may_meet_unknown_peers = may_meet_unknown_peers
        self._started_at = clock.now()
        self._asked = self._answered = 0  # the numbers of the last question, and of the last one that was answered
        self._asking: anyio.Event | None = None  # is set when the question that others wait for has ended

    @property
    def is_alone(self) -> bool:
        """Whether this replica is the only member, as far as it knows."""
        return self._cluster is None or self._cluster.member_count == 1

    @property
    def is_hub(self) -> bool:
        """Whether this replica is the hub of a space."""
        return self._members is not None and self._members.hub == replica_of(self._keys.log_id)

    @property
    def can_catch_up(self) -> bool:
        """Whether enough members for an update seem to be alive."""
        if self._members is None or self._cluster is None:
            return self._are_alive("all")
        return self.is_hub or self._cluster.is_alive(self._members.hub) or self._are_alive("majority")

    def _are_alive(self, replicas: Replicas) -> bool:
        cluster = self._cluster
        if cluster is None:
            return True
        alive = 1 + sum(map(cluster.is_alive, cluster.member_logs()))
        return alive >= required(replicas, cluster.member_count)

    def is_trusted(self, log_id: str, patience_seconds: float) -> bool:
        """Return whether the only member can rely on a time that a log has set, or must still wait for members."""
        if not self._may_meet_unknown_peers or log_id == self._keys.log_id:
            return True
        return self._clock.now() - self._started_at >= patience_seconds

    async def catch_up(self, timeout: float) -> None:
        """Fetch the times that other replicas have set by now. Calls during one question share the next one.

        Raises:
            QuorumTimeoutError: too few members answered in time.
        """
        until = self._clock.now() + timeout
        await self._share_question(timeout)
        await self._agreement.call_roll(until - self._clock.now(), is_read=True)

    async def _share_question(self, timeout: float) -> None:
        until, earlier = self._clock.now() + timeout, self._asked
        with anyio.move_on_after(timeout / 2):  # then this call asks, so that its error names the missing members
            while self._asking is not None and self._answered <= earlier:
                await self._asking.wait()
        if self._answered > earlier:
            return
        number = self._asked = self._asked + 1
        ended = anyio.Event()
        self._asking = self._asking or ended
        try:
            await self._ask(max(0.0, until - self._clock.now()))
            self._answered = max(self._answered, number)
        finally:
            ended.set()
            if self._asking is ended:
                self._asking = None

    async def _ask(self, timeout: float) -> None:
        if self._members is None:
            await self._agreement.caught_up("all", timeout)
        else:
            await self._agreement.caught_up("majority", timeout, or_hub=True)

    async def outdate_backups(self) -> bool:
        """Write an entry, so that a backup from before the first member cannot continue this log and trust its times.

        Return False if there is no such member or log yet.
        """
        if self.is_alone or not self._keys.store.vector[self._keys.log_id]:
            return False
        await self._call(lambda calls: None if self._name in calls else calls.assign(self._name, None))
        return True

    async def known_through(self, time: float) -> float:
        """Return up to which time this replica knows every renewal; at most `time`, which must have passed."""
        if self._are_alive("all") and await self._has_caught_up():  # else the questions would keep idle links busy
            return time
        called = await self._answered_call()
        if called is not None and called < time:
            await self._call(lambda calls: calls.assign(self._name, time))
        return -inf if called is None else min(called, time)

    async def _answered_call(self) -> float | None:
        """Return the time in this replica's last roll call: -inf without one, None while an answer is missing."""
        await self._keys.reach()
        state = await self._keys.state(ROLL_CALLS)
        typed = state.types.get(LWWMap.type_name)
        for call in typed.shown.writes(self._name) if typed and isinstance(typed.shown, LWWMap) else ():
            if type(call.value) is float:
                is_stable = self._agreement.stable[call.replica_id] >= state.entries.get(call.replica_id, 0)
                is_behind = self._members is not None and self._members.is_behind
                return call.value if is_stable and not is_behind else None
        return -inf

    async def _call(self, change: Callable[[LWWMap[bytes, float | None]], object]) -> None:
        await self._updating.with_function(ROLL_CALLS, LWWMap.type_name, change)

    @property
    def _name(self) -> bytes:
        return replica_of(self._keys.log_id).encode()

    async def _has_caught_up(self) -> bool:
        try:
            await self._agreement.caught_up("all", CATCHING_UP_SECONDS)
        except QuorumTimeoutError:
            return False
        return True
