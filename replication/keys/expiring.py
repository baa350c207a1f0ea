"""`Expiring`: deletes keys at a time that was set for them.

The times are in CRDT keys of their own, `REGISTERS_MAX` maps from keys to times, so every replica knows them. The
replica that set the time deletes the key. If it is away, another one does so after `GRACE_SECONDS`, once its own clock
and a change by another replica are both past that time. So a replica whose clock is ahead does not delete the keys of
others too early. The only member of a cluster has no other clock to compare with, and trusts its own.

A deletion clears what the deleting replica has seen. A concurrent update keeps the key alive, and a concurrent time
applies to it. A replica that was switched off or restored may know only an old time, so it first asks another replica.
"""

import logging
from collections.abc import Mapping
from contextlib import suppress
from heapq import heapify, heappop, heappush, nsmallest
from itertools import count
from typing import Any, NamedTuple
from zlib import crc32

import anyio

from calliope.errors import JournalClosedError, JournalError
from calliope.flow.clock import Clock
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.versioned import replica_of
from crdts import Crdt, CrdtError, LWWMap
from crdts.registers import Write
from replication.core.agreement import Agreement
from replication.errors import KeyTypeError, QuorumTimeoutError
from replication.keys.following import Following
from replication.keys.names import EXPIRY
from replication.keys.shared_time import SharedTime
from replication.keys.states.key_state import KeyState
from replication.keys.writes.inheriting import Cluster
from replication.keys.writes.updating import Submitted, Updating

REGISTERS_MAX = 256
"""Over how many keys the times are distributed, so that one change does not rewrite all of them."""

GRACE_SECONDS = 60.0
"""How long other replicas wait for the one that set the time."""

CATCHING_UP_SECONDS = 10.0
"""How long to wait for another replica after a start, before deleting the keys that expired before it."""

LOOKING_SECONDS = 60.0
"""How long to wait at most before reading the clock again, because it may be set in the meantime."""

RENEWING_SECONDS = 2.0
"""How long to wait for a new time if a key that expired before the start is changed here before it is deleted."""

REPLACED_MIN = 1024
"""From how many deletions on those are dropped whose time was replaced."""

_log = logging.getLogger(__name__)


class _Due(NamedTuple):
    """When to delete a key.

    Attributes:
        time: when, in seconds since 1970 UTC.
        number: distinguishes deletions at the same time.
        key: the key.
        entry: its entry in the register. If that has changed, the key is not deleted.
        was_spared: whether the deletion has already waited for a new time.
    """

    time: float
    number: int
    key: str
    entry: Any
    was_spared: bool = False


class Expiring:
    """Knows when keys expire, and deletes them.

    Args:
        store: the store of the journal.
        updating: submits changes of keys.
        following: follows the times that replicas set.
        time: the time.
        clock: measures pauses.
        agreement: catches up with other replicas.
        cluster: knows the members.
    """

    def __init__(
        self,
        store: ReplicaStore,
        updating: Updating,
        following: Following,
        time: SharedTime,
        clock: Clock,
        agreement: Agreement | None = None,
        cluster: Cluster | None = None,
    ) -> None:
        self._store = store
        self._updating = updating
        self._following = following
        self._time = time
        self._clock = clock
        self._agreement = agreement
        self._cluster = cluster
        self._has_asked = False
        self._registers: dict[str, dict[str, Any]] = {}
        self._due: list[_Due] = []  # a heap
        self._kept_count = 0
        self._held_at_start = store.vector
        self._numbers = count()
        self._changed = anyio.Event()

    async def set(self, key: str, seconds: float | None) -> Submitted:
        """Let a key expire after some seconds, or not at all."""
        who = replica_of(self._store.log_id)

        def change(register: LWWMap[str, Any]) -> None:
            if seconds is None:
                register.remove(key)
            else:
                register.assign(key, (self._time.now() + seconds, who))

        return await self._updating.with_function(_register_of(key), LWWMap.type_name, change)

    async def forget(self, key: str) -> None:
        """Forget the time of a key, if it has one."""
        if await self._entry_of(key) is not None:
            await self.set(key, None)

    async def run(self) -> None:
        """Delete keys that expire, until cancelled."""
        async with anyio.create_task_group() as tasks:
            started = self._time.now()
            tasks.start_soon(self._follow)
            while True:
                self._changed = anyio.Event()
                await self._delete_expired(started)
                if self._due:
                    await self._wait(min(max(self._due[0].time - self._time.now(), 0.0), LOOKING_SECONDS))
                else:
                    await self._changed.wait()

    async def finish(self, registers: Mapping[str, Crdt], most: int) -> None:
        """Delete some expired keys at once, because this replica is about to close and no other one can do it.

        Args:
            registers: the registers of times, by name. `run` may not have read them yet.
            most: how many keys to delete at most.

        Raises:
            JournalError, CrdtError: a key could not be deleted.
        """
        if self._cluster is None or self._cluster.member_count > 1:
            return
        for name, register in registers.items():
            self._take(name, register)
        for due in nsmallest(most, self._due):
            if due.time <= self._time.now():
                await self._delete(due, spares=False)

    async def _follow(self) -> None:
        while True:
            inlet = self._following.prefix_inlet(EXPIRY)
            try:
                while True:
                    for update in await inlet.pull(1):
                        self._take(update.key, update.value)
            except JournalClosedError:
                raise
            except JournalError as error:
                _log.warning("the times at which keys expire cannot be read; retrying: %s", error)
            finally:
                await inlet.aclose()
            await self._clock.sleep(LOOKING_SECONDS)

    def _take(self, name: str, register: Crdt) -> None:
        """Take note of the times in a register."""
        if not isinstance(register, LWWMap):
            return
        former, current = self._registers.get(name, {}), register.value
        self._registers[name] = current
        for key, entry in current.items():
            if entry != former.get(key) and _is_entry(entry):
                time, who = entry
                is_own = who == replica_of(self._store.log_id)
                heappush(self._due, _Due(time if is_own else time + GRACE_SECONDS, next(self._numbers), key, entry))
        if len(self._due) > max(REPLACED_MIN, 2 * self._kept_count):  # each renewal of a session leaves one behind
            self._due = [due for due in self._due if self._is_current(due)]
            self._kept_count = len(self._due)
            heapify(self._due)
        self._changed.set()

    def _is_current(self, due: _Due) -> bool:
        """Return whether a key still has the time for which a deletion was planned."""
        return bool(self._registers[_register_of(due.key)].get(due.key) == due.entry)

    async def _wait(self, seconds: float) -> None:
        """Wait for some seconds, or until a time was set."""
        async with anyio.create_task_group() as tasks:

            async def wait_for_change() -> None:
                await self._changed.wait()
                tasks.cancel_scope.cancel()

            tasks.start_soon(wait_for_change)
            await self._clock.sleep(seconds)
            tasks.cancel_scope.cancel()

    async def _delete_expired(self, started: float) -> None:
        while self._due and self._due[0].time <= self._time.now():
            due = heappop(self._due)
            if not self._is_current(due):
                continue
            time, who = due.entry
            is_alone = self._cluster is not None and self._cluster.member_count == 1
            if who != replica_of(self._store.log_id) and self._time.latest_elsewhere < time and not is_alone:
                self._put_off(due)
                continue
            try:
                if time < started and not is_alone:
                    await self._ask_once()
                await self._delete(due, spares=time < started and not due.was_spared)
            except JournalClosedError:
                raise
            except (JournalError, CrdtError) as error:
                _log.warning("key %r has expired and could not be deleted; retrying: %s", due.key, error)
                self._put_off(due)

    async def _ask_once(self) -> None:
        """Fetch the times that were set while this replica was away, if another replica answers soon."""
        if self._has_asked or self._agreement is None or self._cluster is None:
            return
        self._has_asked = True
        try:
            await self._agreement.caught_up(2, CATCHING_UP_SECONDS)
        except QuorumTimeoutError as error:
            _log.warning(
                "could not fetch newer expiry times from another replica within %g seconds; keys that expired while "
                "this replica was switched off are deleted now, even if another replica has set a later time: %s",
                CATCHING_UP_SECONDS,
                error,
            )

    async def _delete(self, due: _Due, *, spares: bool) -> None:
        """Delete a key and its time, unless it has another time by now.

        Args:
            due: the deletion.
            spares: whether to wait for a new time if the key was changed here since the start. A program that writes a
                key and then sets its time would otherwise lose what it wrote, although the old time was long over.
        """
        is_spared = False

        def is_kept(state: KeyState) -> bool:
            nonlocal is_spared
            log_id = state.log_id
            is_spared = spares and (state.is_promised or state.entries.get(log_id, 0) > self._held_at_start[log_id])
            return is_spared

        def remove(register: LWWMap[str, Any]) -> None:
            writes = register.writes(due.key)
            if writes and writes[0].value == due.entry:
                register.remove(due.key, writes[0].timestamp)  # so early that a concurrent new time wins

        if await self._entry_of(due.key) != due.entry:
            return
        await self._updating.delete(due.key, unless=is_kept)
        if is_spared:
            heappush(self._due, due._replace(time=self._time.now() + RENEWING_SECONDS, was_spared=True))
        else:
            await self._updating.with_function(_register_of(due.key), LWWMap.type_name, remove)

    async def _entry_of(self, key: str) -> Any:
        """Return the newest entry of a key, or None. `_registers` can be behind, most of all after a start."""
        writes: list[Write] = []
        with suppress(KeyTypeError):  # another program may have written the register
            await self._updating.with_function(
                _register_of(key), LWWMap.type_name, lambda register: writes.extend(register.writes(key))
            )
        return writes[0].value if writes else None

    def _put_off(self, due: _Due) -> None:
        heappush(self._due, due._replace(time=self._time.now() + GRACE_SECONDS))


def _is_entry(entry: Any) -> bool:
    """Return whether an entry of a register is a time and a replica; another program may have written it."""
    return isinstance(entry, list) and len(entry) == 2 and isinstance(entry[0], float)


def _register_of(key: str) -> str:
    return f"{EXPIRY}{crc32(key.encode()) % REGISTERS_MAX:x}"
