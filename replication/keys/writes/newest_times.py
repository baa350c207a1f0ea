"""`NewestTimes`: makes sure that this replica knows the newest expiry times before it deletes a key.

Another replica may have renewed or cancelled a time, and a deletion cannot be taken back. So there is one rule: after
the time has passed, this replica must catch up with all members.

An update cannot wait for that. For it, a majority stands for all while no member has joined, restarted or reconnected
since this replica last caught up with all. Only then has none of them been restored, so one of them holds each time
that a majority of these members has stored. Beyond a partition, newcomers can form another majority.

Members need not be connected at the same time. If too few are, this replica writes a *roll call* to its log. Once that
entry is stable, every member has answered it, and this replica holds what they had written by then.

The only member cannot ask, but its journal may be a backup from before the others joined. So after the start of a new
log it gives them time to connect.
"""

import logging
from collections.abc import Callable, Hashable
from math import inf
from typing import Protocol

import anyio

from calliope.flow.clock import Clock
from calliope.stores.versioned import replica_of
from crdts import LWWMap
from replication.complaints import printable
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

_log = logging.getLogger("calliope.replication")


class Members(Protocol):
    """What the protocol core knows of the past of the members."""

    @property
    def meetings(self) -> Hashable:
        """A value that changes when a member joins, restarts, is removed, or connects to this replica."""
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
        members: knows their past. Without it, a majority never stands for all.
        is_sought: whether replicas that the journal does not know may connect to this one.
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
        is_sought: bool,
    ) -> None:
        self._keys = keys
        self._updating = updating
        self._agreement = agreement
        self._clock = clock
        self._cluster = cluster
        self._members = members
        self._is_sought = is_sought
        self._started_at = clock.now()
        self._complete_at: Hashable = None  # the meetings at which this replica last caught up with all members
        self._warned_at: Hashable = None
        self._has_warned = self._has_called = False
        self._asked = self._answered = 0  # the numbers of the last question, and of the last one that was answered
        self._asking: anyio.Event | None = None  # is set when the question that others wait for has ended

    @property
    def is_alone(self) -> bool:
        """Whether this replica is the only member, as far as it knows."""
        return self._cluster is None or self._cluster.member_count == 1

    @property
    def can_catch_up(self) -> bool:
        """Whether enough members for an update seem to be alive."""
        return self._are_alive(self._quorum())

    def _are_alive(self, replicas: Replicas) -> bool:
        cluster = self._cluster
        if cluster is None:
            return True
        alive = 1 + sum(map(cluster.is_alive, cluster.member_logs()))
        return alive >= required(replicas, cluster.member_count)

    def is_trusted(self, log_id: str, patience_seconds: float) -> bool:
        """Return whether the only member can rely on a time that a log has set, after some patience with members."""
        if not self._is_sought or log_id == self._keys.log_id:
            return True
        if self._clock.now() - self._started_at < patience_seconds:
            return False
        if not self._has_warned:
            self._has_warned = True
            _log.warning(
                "this replica knows no other member, and now deletes expired keys from before its new log. If its "
                "journal is a backup from before other replicas joined, they may have kept these keys: do not let it "
                "connect, and restore the backup again with a member in `peers`"
            )
        return True

    async def catch_up(self, timeout: float) -> None:
        """Fetch the times that other replicas have set by now. Calls during one question share the next one.

        Raises:
            QuorumTimeoutError: too few members answered in time.
        """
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
            await self._ask(until)
            self._answered = max(self._answered, number)
        finally:
            ended.set()
            if self._asking is ended:
                self._asking = None

    async def _ask(self, until: float) -> None:
        if self._quorum() == "majority":
            await self._agreement.caught_up("majority", max(0.0, until - self._clock.now()))
            if self._quorum() == "majority":  # else one of the answers may be from a restored replica
                self._warn_of_absent()
                return
        await self._ask_all(max(0.0, until - self._clock.now()))

    def _warn_of_absent(self) -> None:
        cluster, me = self._cluster, replica_of(self._keys.log_id)
        absent = [] if cluster is None else [each for each in cluster.member_logs() if not cluster.is_alive(each)]
        if (absent := sorted({*absent} - {me})) and self._warned_at != self._complete_at:
            self._warned_at = self._complete_at
            _log.warning(
                "updates replace expired keys without asking %s. If these members run beyond a partition, add no "
                "replica there: with it they could be a majority too, and a key whose time they renew would be erased",
                printable(", ".join(absent[:5])),
            )

    async def _ask_all(self, timeout: float) -> None:
        meetings = None if self._members is None else self._members.meetings
        await self._agreement.caught_up("all", timeout)
        self._complete_at = meetings

    async def prepare(self) -> None:
        """Catch up with all members while they are there, so that a majority is enough when one of them is away."""
        if not self._has_called and self._keys.store.vector[self._keys.log_id]:
            # With one more entry, a backup from before the first member cannot continue this log and trust its times.
            await self._call(lambda calls: None if self._name in calls else calls.assign(self._name, None))
            self._has_called = True
        if self._quorum() == "all" and self._members is not None and self.can_catch_up:
            await self._has_caught_up()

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

    def _quorum(self) -> Replicas:
        return "majority" if self._members is not None and self._members.meetings == self._complete_at else "all"

    async def _has_caught_up(self) -> bool:
        try:
            await self._ask_all(CATCHING_UP_SECONDS)
        except QuorumTimeoutError:
            return False
        return True
