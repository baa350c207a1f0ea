"""`Replicator`: reads, updates, follows and deletes the CRDT keys of a replica.

    update ──► prepared on the promised state ──► committed in batches ──► log ──► shown ──► acknowledged by peers
    get    ◄── copy of the shown value ◄── stored state + later operations ◄── log ◄── entries of other replicas

The replicator knows CRDTs. The store only knows bytes, and the core of replication knows neither.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from random import random
from typing import Any, TypeVar, overload

import anyio

from calliope.errors import JournalClosedError, JournalError
from calliope.flow import Source
from calliope.flow.clock import LOOP_CLOCK, Clock
from calliope.flow.operators.retrying import Backoff
from calliope.stores.replica_store import ReplicaStore, StoredState
from calliope.stores.versioned import Versioned
from calliope.streams.event_stream import MicrosecondClock, system_clock
from crdts import Crdt, VersionVector
from crdts.causality.version_vector import NOTHING_SEEN
from replication.core.agreement import Agreement, Replicas
from replication.core.forgetting import ForgettingCluster, NeverForgetting
from replication.core.quorums.quorum import checked_replicas
from replication.core.settings import GARBAGE_BYTES
from replication.keys.arguments import (
    check_change,
    checked_expiry,
    checked_key,
    checked_predicate,
    checked_timeout,
    checked_timeout_or_none,
    checked_token,
    checked_type_name,
    checked_until,
)
from replication.keys.changed_states import changed_states
from replication.keys.checkpoints import Checkpoints
from replication.keys.expiring import Expiring
from replication.keys.following import Following
from replication.keys.key_space import KeySpace
from replication.keys.log_stretches import LOG_KEPT_BYTES
from replication.keys.names import KeyNames
from replication.keys.operations_behind import OPERATIONS_BEHIND_BYTES_MAX
from replication.keys.past_values import past_value
from replication.keys.quarantine import Quarantine
from replication.keys.shared_time import SharedTime
from replication.keys.snapshots import ExportedStates, KeySnapshots
from replication.keys.states.cache import CACHED_BYTES_MAX, CACHED_KEYS_MAX, KeyCache
from replication.keys.states.key_state import KeyState, known_type
from replication.keys.states.short_contexts import SHORT
from replication.keys.updates import Update
from replication.keys.upkeep import Upkeep
from replication.keys.version_token import VersionToken
from replication.keys.writes.committing import Committing
from replication.keys.writes.forgetting import Forgetting
from replication.keys.writes.inheriting import Cluster, Inheriting
from replication.keys.writes.local_changes import handed_out
from replication.keys.writes.tidying import Tidying
from replication.keys.writes.updating import Submitted, Updating

FOLLOWING_AGAIN = Backoff(first_seconds=0.5, longest_seconds=10.0, jitter=0.5)
"""Pauses after the log could not be followed, for example because the disk is full."""

_log = logging.getLogger(__name__)

C = TypeVar("C", bound=Crdt)


def _nothing() -> VersionVector:
    return NOTHING_SEEN


class Replicator:
    """The CRDT keys of a replica. `Node` makes the replicator and runs it; call it from the node's event loop.

    A key is 1 to 512 bytes in UTF-8, without NUL, and holds a CRDT of one type. Readers see a change once it is durable
    here, and never see an older value after a newer one. All keys are stored in the journal. Memory holds the keys in
    use, up to the limits below.

    Args:
        store: the store of the journal, after `use_log`.
        agreement: waits for other replicas, and knows the stable version.
        clock: measures timeouts and pauses.
        wall_clock: returns the time with which changes are stamped, in microseconds since 1970 UTC. It decides between
            concurrent writes to registers: the latest wins.
        foldable: returns a version that every future operation of every replica will have seen. States drop metadata
            that only operations concurrent with that version need. By default they drop nothing. That all replicas hold
            an entry is not enough: an operation that was prepared on an older value, or while the entry arrived, has
            not seen it.
        tidied: returns the version that all replicas hold. What was removed within this version can be
            forgotten. By default nothing is.
        garbage_bytes: as in `Settings`.
        thorough: ignored; there is one kind of `Crdt.tidy`.
        cluster: knows the members, which can own rights of bounded counters. By default rights belong to single logs.
        forgetting: says when deleted keys can be forgotten, and which snapshot is being applied. By default this
            replica never forgets itself.
        retiring: ignored; ended logs stay in the keys that they have changed.
        cached_keys_max: how many keys stay in memory.
        cached_bytes_max: about how many bytes of states stay in memory.
        behind_bytes_max: about how many bytes of operations wait for a checkpoint.
        log_kept_bytes: how many bytes of the newest operations stay in the log even though all replicas hold them.
        facts: the facts that the journal stored before this start. They say whether its clock is far ahead.
    """

    def __init__(
        self,
        store: ReplicaStore,
        agreement: Agreement,
        *,
        clock: Clock = LOOP_CLOCK,
        wall_clock: MicrosecondClock = system_clock,
        foldable: Callable[[], VersionVector] = _nothing,
        tidied: Callable[[], VersionVector] = _nothing,
        garbage_bytes: int = GARBAGE_BYTES,
        thorough: object = None,
        cluster: Cluster | None = None,
        forgetting: ForgettingCluster | None = None,
        retiring: object = None,
        cached_keys_max: int = CACHED_KEYS_MAX,
        cached_bytes_max: int = CACHED_BYTES_MAX,
        behind_bytes_max: int = OPERATIONS_BEHIND_BYTES_MAX,
        log_kept_bytes: int = LOG_KEPT_BYTES,
        facts: Mapping[str, bytes] | None = None,
    ) -> None:
        self._store = store
        self._agreement = agreement
        self._clock = clock
        cache = KeyCache(cached_keys_max, cached_bytes_max)
        self._quarantine = Quarantine(clock.now)
        self._time = SharedTime(wall_clock, clock.now, facts)
        others = forgetting or NeverForgetting()
        self._keys = KeySpace(store, cache, self._quarantine, behind_bytes_max, self._time)
        self._committing = Committing(store, self._keys, wall_clock)
        self._updating = Updating(store, self._keys, self._committing, self._time, lambda: others.snapshot_cut)
        self._inheriting = None if cluster is None else Inheriting(self._keys, agreement, cluster, clock)
        self._tidying = Tidying(self._updating, clock, tidied, garbage_bytes)
        self._forgetting = Forgetting(self._keys, self._updating, clock, lambda: others.forgettable)
        self._checkpoints = Checkpoints(store, self._keys, agreement, clock, foldable, self._note, log_kept_bytes)
        self._keys.relief = self._checkpoints.checkpoint
        self._snapshots = KeySnapshots(
            store, self._keys, self._checkpoints, lambda: others.snapshot_cut, self._forgetting.search
        )
        self._following = Following(store, self._keys, self._time)
        self._expiring = Expiring(store, self._updating, self._following, self._time, clock, agreement, cluster)
        self._upkeep = Upkeep(self._keys, self._checkpoints, self._tidying, self._forgetting, self._expiring, clock)

    # For users.

    async def get(self, key: str, crdt_type: type[C], replicas: Replicas = 1, timeout: float = 5.0) -> C:
        """Return the value of a key, or an empty value if the key does not exist.

        To submit changes to the value, call `update(key, value)`.

        Args:
            key: the key.
            crdt_type: the type of the value, such as `ORSet`.
            replicas: first catch up with this many replicas, this one included. The value then contains everything that
                they held when `get` was called, and this replica has stored it durably.
            timeout: how many seconds to wait for them at most.

        Raises:
            KeyTypeError: the key holds another type.
            QuorumTimeoutError: too few replicas answered in time, or their entries did not arrive in time.
        """
        name = checked_type_name(crdt_type)
        await self._caught_up(key, replicas, timeout)
        state = await self._keys.state(key)
        state.check_type(name)
        typed = state.types.get(name)
        shown: Any = typed.shown if typed is not None else known_type(name)(self._keys.log_id)
        value: C = handed_out(shown, key, self._time, self._keys.owners)
        return value

    async def find(self, key: str, replicas: Replicas = 1, timeout: float = 5.0) -> Crdt | None:
        """Return the value of a key of any type, or None if the key does not exist or its type is unknown here.

        Raises:
            QuorumTimeoutError: as for `get`.
        """
        await self._caught_up(key, replicas, timeout)
        state = await self._keys.state(key)
        return await self._following.value(key) if state.is_listed else None

    async def by_type(self, key: str) -> dict[str, Crdt]:
        """Return all values of a key by the names of their types, the one that `find` returns first.

        There are several if replicas gave the key different types before they knew of each other. Only the first can be
        updated. Types that are unknown here are left out.
        """
        checked_key(key)
        await self._keys.reach()
        types = (await self._keys.state(key)).types
        return {name: types[name].shown.copy() for name in sorted(types) if types[name].shown.version}

    async def get_past(self, key: str, crdt_type: type[C], until: VersionVector | datetime) -> C:
        """Return the value that a key had at an earlier version or time, as long as the log has all its operations.

        The log keeps the newest operations, and those that some replica still lacks. This reads all of it. The value is
        only for reading: it cannot be submitted.

        Args:
            key: the key.
            crdt_type: the type of the value.
            until: the `version` of an earlier value, or a time with an offset.

        Raises:
            VersionNotKeptError: some of the operations were deleted, or have not arrived here.
            KeyTypeError: the key holds another type.
            TypeError, ValueError: an argument is invalid.
        """
        checked_until(until)
        current = await self.get(key, crdt_type)
        return await past_value(self._store, await self._keys.state(key), current, until)

    @overload
    async def update(
        self, key: str, change: Crdt, /, *, replicas: Replicas = 1, timeout: float = 5.0
    ) -> VersionToken: ...
    @overload
    async def update(
        self,
        key: str,
        crdt_type: type[C],
        function: Callable[[C], object],
        /,
        *,
        replicas: Replicas = 1,
        timeout: float = 5.0,
    ) -> VersionToken: ...
    async def update(
        self,
        key: str,
        change: Any,
        function: Callable[[Any], object] | None = None,
        /,
        *,
        replicas: Replicas = 1,
        timeout: float = 5.0,
    ) -> VersionToken:
        """Submit the changes made to a value from `get`, or those that a function makes to the current value.

        Changes to a value from `get` are concurrent with everything that arrived after `get` returned it. `update` then
        brings that value up to date.

        A function is called once with the current value and changes it by calling its methods. Its return value is
        ignored, and if it raises, nothing is changed. It is called again only if the replica moves to another log
        before the commit, or if it lacked rights of a `BoundedCounter` that return from earlier logs within `timeout`.
        Concurrent updates by many tasks share commits.

        If there is no change, nothing is written, but `update` still waits until enough replicas hold every entry that
        the value consists of. So a caller that adds an element only if it is missing knows afterwards that those
        replicas have it. For a key without entries there is nothing to wait for.

        Args:
            key: the key.
            change: a value from `get`, or a type such as `ORSet`.
            function: with a type: a synchronous function that changes the value it receives.
            replicas: how many replicas, this one included, must have stored the update durably before `update` returns.
            timeout: how many seconds to wait for them at most.

        Returns:
            A token for `wait_until_version`.

        Raises:
            KeyTypeError: the key holds another type. Nothing was written.
            StaleValueError: this value can no longer be submitted: get the key again. Nothing was written.
            QuorumTimeoutError: too few replicas confirmed in time. The update is stored here and still spreads.
            JournalError: the subclass says whether the update was written. If not, the value is as it was before.

        Cancellation stops the wait. An update that was already submitted is still written as a whole; otherwise nothing
        is written.
        """
        _check(key, replicas, timeout)
        check_change(change, function)
        if function is None:
            submitted = await self._updating.with_value(key, change)
        else:
            submitted = await self._with_function(key, checked_type_name(change), function, timeout)
        return await self._acknowledged(submitted, replicas, timeout)

    async def delete(self, key: str, *, replicas: Replicas = 1, timeout: float = 5.0) -> VersionToken:
        """Clear everything that this replica knows of a key. `keys` lists the key again only after another update.

        Concurrent updates survive on all replicas. The next update can give the key another type. Soon after all
        members hold the deletion, nothing is left of the key, except a small record if it had a text or a list, or if a
        log that has ended had changed it.

        Raises:
            MalformedOperationError: this replica cannot read the value, for example because its type is unknown here.
            QuorumTimeoutError, JournalError: as for `update`.
        """
        _check(key, replicas, timeout)
        submitted = await self._updating.delete(key)
        await self._expiring.forget(key)
        return await self._acknowledged(submitted, replicas, timeout)

    async def expire(self, key: str, after: float | timedelta | None) -> VersionToken:
        """Let a key be deleted after some time, even if it is updated until then. Another call sets a new time.

        This replica deletes the key, or another one if this one is away then. Readers may see the key a little longer.
        An update that is concurrent with the deletion survives.

        Args:
            key: the key, which need not exist yet.
            after: seconds, or a `timedelta`; None: the key does not expire.

        Raises:
            TypeError, ValueError: an argument is invalid.
            JournalError: as for `update`.
        """
        checked_key(key)
        return (await self._expiring.set(key, checked_expiry(after))).token

    def updates(self, key: str | None = None, *, prefix: str | None = None) -> Source[Update[Any]]:
        """Yield the current value of a key, if it has one, and then its newest value after each change, without end.

        With `prefix`, do so for all keys that begin with it, including keys that are created later. Each `Update` says
        what has changed. A slow reader skips intermediate values, and delays neither writers nor other readers.

        Args:
            key: the key to follow; not together with `prefix`.
            prefix: the beginning of the keys to follow; "" for all keys.

        Raises:
            TypeError, ValueError: an argument is invalid.
        """
        if key is not None and prefix is not None:
            raise TypeError(f"updates takes a key or a prefix, not both: key={key!r:.100}, prefix={prefix!r:.100}")
        if prefix is None:
            followed = checked_key(key)
            return Source.from_inlet(lambda: self._following.inlet(followed))
        beginning = prefix if prefix == "" else checked_key(prefix, "prefix")
        return Source.from_inlet(lambda: self._following.prefix_inlet(beginning))

    async def wait_until(self, key: str, predicate: Callable[[Any], object], timeout: float | None = None) -> Any:
        """Wait until a predicate is true of the value of a key, and return that value.

        The predicate is called with the current value and after each change, but not while the key does not exist.

        Raises:
            TimeoutError: the predicate did not become true within `timeout` seconds.
            JournalClosedError: this replica was closed during the wait.
            Exception: any error that the predicate raises.
        """
        checked_key(key)
        return await self._following.until(key, checked_predicate(predicate), checked_timeout_or_none(timeout))

    async def wait_until_version(self, token: VersionToken, timeout: float | None = None) -> None:
        """Wait until this replica shows the update for which this or another replica returned a token.

        Raises:
            TimeoutError: the update did not arrive within `timeout` seconds.
            JournalClosedError: this replica was closed during the wait.
        """
        await self._following.until_version(checked_token(token), checked_timeout_or_none(timeout))

    def keys(self, prefix: str = "", after: str = "") -> Source[str]:
        """Yield the existing keys that begin with a prefix, in the order of their code points.

        Args:
            prefix: the beginning of the keys.
            after: yield only keys after this one, which need not exist.
        """
        for name, text in (("prefix", prefix), ("after", after)):
            if text != "":
                checked_key(text, name)
        return Source.from_inlet(lambda: KeyNames(self._store, self._keys, prefix, after))

    def stable(self) -> VersionVector:
        """Return the stable version, which all replicas have held, as a version vector of log ids."""
        return self._agreement.stable

    @property
    def quarantined(self) -> int:
        """How many changes of other replicas were set aside because this replica could not read them."""
        return self._quarantine.count

    @property
    def cached_keys(self) -> int:
        """How many keys are in memory."""
        return len(self._keys.cache)

    # For the node.

    async def run(self) -> None:
        """Commit updates, follow the log and write checkpoints, until cancelled or the journal is closed.

        Cancellation finishes the current commit. Updates that are not submitted yet fail, and calls that wait for
        changes raise `JournalClosedError`.
        """
        try:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._committing.run)
                tasks.start_soon(self._upkeep.run)
                tasks.start_soon(self._time.keep, self._store)
                if self._inheriting is not None:
                    tasks.start_soon(self._inheriting.run)
                await self._follow()
        except* JournalClosedError:  # raised by the task that noticed it first
            pass
        finally:
            self._following.close()

    async def read_notices(self) -> None:
        """Do nothing. Programs written for 0.2.4 may call it; the greeting now refuses earlier releases."""

    async def finish(self) -> None:
        """Do the upkeep that short runs have left. Call it just before `run` is cancelled.

        An error of the store is logged. After it, or after a cancellation, the rest is left for a later run.
        """
        await self._upkeep.finish()

    async def use_log(self, log_id: str) -> None:
        """Write to another log from now on. Updates that are not submitted yet are prepared again, or fail."""
        async with self._committing.writing:
            await self._store.use_log(log_id)
            self._keys.renew()

    def meet(self, log_id: str, number: int, age_seconds: float) -> None:
        """Note that a peer's log had at most `number` entries some seconds ago. Later ones show the peer's time."""
        self._time.meet(log_id, number, age_seconds)

    async def in_full(self, change: Versioned) -> Versioned:
        """Return a change from the log with all that it has seen; a short context omits ended logs."""
        if SHORT not in change.metadata:
            return change
        await self._keys.reach()
        return (await self._keys.look(change.stream_id)).in_full(change)

    async def checkpoint(self) -> None:
        """Store the states of all changed keys, and delete operations that all replicas hold."""
        await self._keys.reach()
        await self._checkpoints.checkpoint(everything=True)

    async def compact(self) -> None:
        """Delete operations that all replicas hold and stored states contain. Call it when `stable` has grown."""
        await self._checkpoints.compact()

    async def export_states(self, after_key: str, bytes_max: int) -> ExportedStates:
        """Return about `bytes_max` bytes of states of the keys after a key. They contain every operation in the log."""
        return await self._snapshots.export(after_key, bytes_max)

    async def export_changes(self, since: VersionVector, bytes_max: int) -> tuple[list[StoredState], VersionVector]:
        """Return small states that entries after a version have changed, and how far these entries go."""
        return await changed_states(self._keys, since, bytes_max)

    async def merge_states(self, states: Sequence[StoredState]) -> None:
        """Merge states of another replica into the states here, durably.

        Raises:
            MalformedStateError: one of the states is invalid. Nothing was changed.
        """
        await self._snapshots.merge(states)

    async def leave_out_state(self, key: str) -> None:
        """Record durably that the state of a key in a snapshot could not be merged."""
        await self._snapshots.leave_out(key)

    async def end_states(self) -> None:
        """Forget the keys after the last state of a snapshot. Call it before the entries of the snapshot are stored.

        After a `JournalError` or a cancellation some of these keys may be left; call it again.
        """
        await self._snapshots.finish()

    async def install(self, vector: VersionVector) -> None:
        """Record durably that this replica holds everything up to a version, whose states were merged."""
        await self.end_states()
        await self._store.install_snapshot(vector)
        self._following.announce()

    # Implementation.

    def _note(self, state: KeyState) -> None:
        self._tidying.note(state)
        self._forgetting.note(state)

    async def _follow(self) -> None:
        tail = self._store.log_tail
        failures = 0
        while True:
            try:
                await self._keys.reach()
                failures = 0
            except JournalClosedError:
                raise
            except JournalError as error:  # a caller that reads or writes gets the error itself, and never an old value
                failures += 1
                _log.warning("the log cannot be followed; retrying: %s", error)
                await self._clock.sleep(FOLLOWING_AGAIN.pause_seconds(failures, random()))
                continue
            self._following.announce()
            await tail.wait(self._keys.position)

    async def _with_function(
        self, key: str, type_name: str, function: Callable[[Any], object], timeout: float
    ) -> Submitted:
        try:
            return await self._updating.with_function(key, type_name, function)
        except JournalError:
            raise  # the update may be written, so it must not be repeated
        except Exception as error:
            if self._inheriting is None or not await self._inheriting.resolves(error, timeout):
                raise
        return await self._updating.with_function(key, type_name, function)

    async def _caught_up(self, key: str, replicas: Replicas, timeout: float) -> None:
        """Wait until this replica shows at least what enough replicas hold."""
        _check(key, replicas, timeout)
        if replicas == "all" and self._inheriting is not None:
            await self._inheriting.catch_up(timeout)
        elif replicas != 1:
            await self._agreement.caught_up(replicas, timeout)
        await self._keys.reach()

    async def _acknowledged(self, submitted: Submitted, replicas: Replicas, timeout: float) -> VersionToken:
        if replicas != 1:
            until = self._clock.now() + timeout
            for log_id, number in submitted.held.items():
                left = max(0.0, until - self._clock.now())
                await self._agreement.acknowledged(log_id, number, replicas, left)
        return submitted.token


def _check(key: str, replicas: Replicas, timeout: float) -> None:
    checked_key(key)
    checked_replicas(replicas)
    checked_timeout(timeout)
