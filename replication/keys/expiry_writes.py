"""`ExpiryWrites`: changes the time at which a key expires, and deletes an expired key. `expiring.py` says when.

A deletion clears what the deleting replica has seen. A concurrent update keeps the key alive, and a concurrent time
applies to it. An update of an expired key deletes the key first, if most known clocks agree.

So `delete` removes a time with the timestamp `DELETED_AT`, which loses against every concurrent time. But such a time
must not apply to a value that is written after the deletion. So an update without a time that finds this timestamp
cancels the time anew.
"""

from functools import partial
from math import inf, nextafter
from typing import Any

from calliope.stores.versioned import replica_of
from crdts import LWWMap
from crdts.registers import Write
from replication.clocks import Clocks
from replication.errors import (
    KeyTypeError,
    QuorumTimeoutError,
    UnconfirmedExpiryError,
    UnreadableKeyError,
)
from replication.keys.clock_evidence import ClockEvidence, Votes, count_votes
from replication.keys.expiry_times import (
    Expiry,
    ExpiryTimes,
    as_expiry,
    expiry_in,
    register_of,
)
from replication.keys.key_space import KeySpace
from replication.keys.states.key_state import KeyState
from replication.keys.states.record import RECORDS
from replication.keys.writes.expiry_change import ExpiryChange, OtherExpiryError, RegisterChange
from replication.keys.writes.inheriting import Cluster
from replication.keys.writes.newest_times import CATCHING_UP_SECONDS, NewestTimes
from replication.keys.writes.requests import Request
from replication.keys.writes.updating import Submitted, Updating

ALONE_FOR_UPDATES_SECONDS = 60.0
"""How long the only member waits for forgotten members after a restore, and refuses to update an expired key.
A member dials again within 10 seconds."""

DRIFT_SECONDS = 1.0
"""By how much the monotonic clock may fall short of a period that the wall clock has measured."""

DELETED_AT = 0
"""The timestamp with which `delete` removes a time. It tells a deletion from an expiry, which keeps the old one."""


class ExpiryWrites:
    """Sets, removes and cancels the times of keys, for the calls that write keys.

    Args:
        keys: the keys of the journal.
        updating: submits changes of keys.
        clocks: the clocks of this machine and of its peers.
        newest: catches up with the times that other replicas have set.
        cluster: knows the members. Without it, this replica deletes only the keys whose time it has set.
    """

    def __init__(
        self, keys: KeySpace, updating: Updating, clocks: Clocks, newest: NewestTimes, cluster: Cluster | None
    ) -> None:
        self._keys = keys
        self._updating = updating
        self._clocks = clocks
        self._times = ExpiryTimes(keys, clocks.now)
        self._newest = newest
        self._cluster = cluster
        self._set_here: dict[str, tuple[Expiry, float]] = {}  # with the end of the period on the monotonic clock

    async def set(self, key: str, seconds: float | None, request: Request | None = None) -> Submitted:
        """Let a key expire after some seconds, or not at all. An expired key is deleted first, if that is allowed.

        Raises:
            UnconfirmedExpiryError: the time has passed, and only the answers of members are missing.
        """
        while True:
            replaced = await self._delete_before_new_time(key, seconds)
            change = partial(self._write_unless_expired, key, seconds, replaced)
            try:
                return await self._updating.with_function(register_of(key), LWWMap.type_name, change, request)
            except OtherExpiryError:
                await self.settled(key)

    def renewal(self, key: str, seconds: float, replaced: Expiry | None) -> ExpiryChange:
        """Return the change that gives an updated key a new time. `replaced` is the result of `delete_if_expired`.

        The update raises `OtherExpiryError` if the key has expired since, as by a logout: the new time would bring the
        old value back. Then await `settled`, and begin again.
        """

        def plan(register: KeyState) -> RegisterChange:
            register.check_type(LWWMap.type_name)
            if (expiry := _promised_in(register, key)) != replaced and self._has_passed(expiry):
                raise OtherExpiryError
            return partial(self._write, key, seconds)

        return ExpiryChange(register_of(key), plan)

    def removal(self, key: str) -> ExpiryChange:
        """Return the change that removes the time of a deleted key, if it has one."""

        def plan(register: KeyState) -> RegisterChange | None:
            # If only the durable state has a time, its removal is under way, and this deletion must wait for that too.
            has_time = _promised_in(register, key) or (register.current and expiry_in(register.current.shown, key))
            if not has_time:
                return None
            # No edit outlives the deletion of a record, and records are written without `cancellation`.
            if key.startswith(RECORDS):
                return partial(self._write, key, None)
            return remove

        def remove(register: LWWMap[str, Any]) -> None:
            register.remove(key, DELETED_AT)
            self._set_here.pop(key, None)

        return ExpiryChange(register_of(key), plan)

    def cancellation(self, key: str) -> ExpiryChange | None:
        """Return the change that keeps older times from a value that follows a deletion; None if there is no need.

        Call it directly after `delete_if_expired`, which has loaded the register.
        """
        name = register_of(key)
        loaded = self._keys.cache.peek(name)
        # A key that has a time can be deleted before the update is prepared, so only `plan` can decide.
        if loaded is None or all(map(_is_final_removal, _promised_writes(loaded, key))):
            return None

        def plan(register: KeyState) -> RegisterChange | None:
            writes = _promised_writes(register, key)
            if not any(map(_is_deletion, writes)):
                return None
            state = self._keys.cache.peek(key)
            has_value = state is not None and (state.is_listed or state.is_promised)
            if has_value and not writes[0].is_removal:  # a value has outlived the deletion, and keeps its time
                return None
            return partial(self._write, key, None)

        return ExpiryChange(name, plan, needs_change=True)

    async def settled(self, key: str) -> None:
        """Wait until the changes of a key's time so far are durable.

        Raises:
            JournalError: their commit has failed.
        """
        await self._updating.with_function(register_of(key), LWWMap.type_name, lambda _: None)

    async def delete_if_expired(self, key: str, timeout: float, *, keeps_time: bool = False) -> Expiry | None:
        """Delete a key and its time if that time has passed, so that an update begins with an empty value.

        Args:
            key: the key.
            timeout: how many seconds to wait at most for other replicas.
            keeps_time: delete only the value, because the caller is about to replace the time. If the caller never gets
                that far, a removal would also cancel the concurrent time of a value that has not arrived here yet.

        Returns:
            The time that has passed, or None.

        Raises:
            UnconfirmedExpiryError: another replica may have set a new time, or only the clock of this machine says that
                the time has passed.
            JournalError, CrdtError: the key could not be deleted.
        """
        asked: Expiry | None = None
        doubt = ""
        await self._keys.reach()
        while (expiry := await self._times.passed(key)) is not None:
            if await self._times.hides(key):
                if expiry != asked:  # a time that the answers have brought may have passed after them
                    asked, doubt = expiry, await self._doubt(key, timeout)
                    await self._keys.reach()
                    continue
                if doubt or not self._may_replace(key, expiry):
                    raise UnconfirmedExpiryError(key, expiry.setter, self._clocks.now() - expiry.time, doubt)
            if await self.delete(key, expiry, keeps_time=keeps_time):
                return expiry
        return None

    async def delete(self, key: str, expiry: Expiry, *, keeps_time: bool = False) -> bool:
        """Delete a key and its time. Return False if the key has another time by now, and so was not deleted."""

        def remove(register: LWWMap[str, Any]) -> None:
            register.remove(key, register.writes(key)[0].timestamp)  # so early that a concurrent new time wins

        def plan(register: KeyState) -> RegisterChange | None:
            # This also stops a second deletion, which could clear what was written after the first.
            if _promised_in(register, key) != expiry:
                raise OtherExpiryError
            return None if keeps_time else remove

        is_deleted = True
        try:
            await self._updating.delete(key, expiry=ExpiryChange(register_of(key), plan))
        except OtherExpiryError:
            await self.settled(key)  # the caller relies on the other change, whose commit can still fail
            is_deleted = False
        if not keeps_time:
            self.forget_period(key, expiry)
        return is_deleted

    def forget_period(self, key: str, expiry: Expiry | None) -> None:
        """Stop measuring a time that this replica has set, because the key no longer has it."""
        if key in self._set_here and self._set_here[key][0] == expiry:
            del self._set_here[key]

    # Setting times.

    async def _delete_before_new_time(self, key: str, seconds: float | None) -> Expiry | None:
        """Delete the value of an expired key, if that is allowed. Return the time that has passed, or None."""
        try:
            timeout = CATCHING_UP_SECONDS if self._newest.can_catch_up else 0.0
            return await self.delete_if_expired(key, timeout, keeps_time=True)
        except UnconfirmedExpiryError as error:
            # A renewal must not bring an expired session back. If the clock is in doubt, it keeps the key.
            expiry = await self._times.passed(key)
            is_renewal = error.doubt and seconds is not None
            if is_renewal and expiry is not None and (self._is_own(expiry) or self._may_replace(key, expiry)):
                raise
            return expiry

    def _write_unless_expired(
        self, key: str, seconds: float | None, replaced: Expiry | None, register: LWWMap[str, Any]
    ) -> None:
        expiry = as_expiry(register.get(key))
        if seconds != 0 and expiry != replaced and self._has_passed(expiry):  # 0 cannot bring a value back
            raise OtherExpiryError
        self._write(key, seconds, register)

    def _write(self, key: str, seconds: float | None, register: LWWMap[str, Any]) -> None:
        now = self._clocks.now()
        # Also on a slow clock, this write must beat a concurrent removal, which keeps the old timestamp.
        timestamp = max([now, *(nextafter(write.timestamp, inf) for write in register.writes(key))])
        if seconds is None:
            register.remove(key, timestamp)
            self._set_here.pop(key, None)
        else:
            expiry = Expiry(now + seconds, replica_of(self._keys.log_id))
            register.assign(key, list(expiry), timestamp)
            self._set_here[key] = expiry, self._clocks.monotonic() + seconds

    def _has_passed(self, expiry: Expiry | None) -> bool:
        return expiry is not None and expiry.time <= self._clocks.now()

    # Whether a time is the newest one.

    async def _doubt(self, key: str, timeout: float) -> str:
        """Catch up with other replicas; return why one of them may still have another time for a key, or ""."""
        if await self.is_trusted(key, ALONE_FOR_UPDATES_SECONDS if self._newest.is_restored else 0.0):
            return ""
        if self._newest.is_alone:
            return (
                "this replica was restored or copied, so it waits for members that its journal may have forgotten, "
                f"until {ALONE_FOR_UPDATES_SECONDS:g} seconds after its start"
            )
        try:
            await self._newest.catch_up(timeout)
        except QuorumTimeoutError as error:
            return "; ".join(error.reasons[:3]) or "too few members answered"
        return ""

    async def is_trusted(self, key: str, patience_seconds: float) -> bool:
        """Return whether this replica is the only member, and can rely on the time that it has for a key."""
        log_id = await self._times.log_of(key)
        return self._newest.is_alone and self._newest.is_trusted(log_id, patience_seconds)

    # The facts for `clock_evidence.py`.

    def _is_own(self, expiry: Expiry) -> bool:
        return expiry.setter == replica_of(self._keys.log_id)

    def evidence(self, key: str, expiry: Expiry) -> ClockEvidence:
        """Return what the clocks say about the time of a key."""
        cluster = self._cluster
        measured, end = self._set_here.get(key, (None, inf))
        return ClockEvidence(
            expires_at=expiry.time,
            now=self._clocks.now(),
            member_count=None if cluster is None else cluster.member_count,
            is_own=self._is_own(expiry),
            is_measured=measured == expiry and self._clocks.monotonic() >= end - DRIFT_SECONDS,
            at_setter=self._clocks.time_of(expiry.setter),
            is_setter_alive=cluster is not None and cluster.is_alive(expiry.setter),
        )

    def votes(self) -> Votes:
        """Return how the clocks of the members compare with ours."""
        members = {} if self._cluster is None else self._cluster.member_logs()
        return count_votes(ahead for peer, ahead in self._clocks.differences().items() if peer in members)

    def _may_replace(self, key: str, expiry: Expiry) -> bool:
        is_unrestored_hub = self._newest.is_hub and not self._newest.is_restored
        return self.evidence(key, expiry).may_replace(self.votes(), is_unrestored_hub=is_unrestored_hub)


def _promised_in(register: KeyState, key: str) -> Expiry | None:
    """Return the newest expiry of a key, durable or not. `_registers` can be behind, most of all after a start."""
    try:
        register.check_type(LWWMap.type_name)
    except UnreadableKeyError:
        raise  # the part that cannot be read may be a new time
    except KeyTypeError:
        return None  # another program has written the register
    typed = register.types.get(LWWMap.type_name)
    # Building the promised state would copy the register.
    return None if typed is None else expiry_in(typed.promised if typed.underway else typed.shown, key)


def _promised_writes(register: KeyState, key: str) -> list[Write]:
    """Return the newest writes of a key's time, durable or not, the winner first; none if they cannot be read."""
    typed = None if register.unread or register.opaque else register.types.get(LWWMap.type_name)
    times = None if typed is None else typed.promised if typed.underway else typed.shown
    return times.writes(key) if isinstance(times, LWWMap) else []


def _is_deletion(write: Write) -> bool:
    return write.is_removal and write.timestamp == DELETED_AT


def _is_final_removal(write: Write) -> bool:
    return write.is_removal and write.timestamp != DELETED_AT
