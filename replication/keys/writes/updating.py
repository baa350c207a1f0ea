"""`Updating`: turns updates and deletions of keys into operations, and submits them to be committed in batches.

Operations are prepared on the promised state: the durable value plus the updates whose commit has not finished.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from calliope.stores.replica_store import ReplicaStore
from crdts import Crdt, MalformedOperationError, VersionVector
from crdts.causality.version_vector import NOTHING_SEEN
from crdts.crdt import TIDIED_MAX
from replication.errors import StaleValueError
from replication.keys.key_space import KeySpace
from replication.keys.shared_time import SharedTime
from replication.keys.states.key_state import KeyState
from replication.keys.states.typed_state import TypedState
from replication.keys.version_token import VersionToken
from replication.keys.writes.commit_batch import CommitBatch, encoded_items
from replication.keys.writes.committing import Committing
from replication.keys.writes.local_changes import LocalChanges, changes_of


class Submitted(NamedTuple):
    """An update that is durable here.

    Attributes:
        token: what readers on other replicas wait for.
        held: for each log, the entry up to which another replica must hold the log to have the update. If there was
            nothing to write, these are the entries that the value consists of, so the caller waits for them instead.
    """

    token: VersionToken
    held: Mapping[str, int]


class Updating:
    """Prepares updates and deletions of keys.

    It awaits nothing between reading a key and preparing an operation on it, so no other task can change the key
    meanwhile.

    Args:
        store: the store of the journal.
        keys: the keys of the journal.
        committing: commits the operations.
        time: the time for concurrent writes to registers.
    """

    def __init__(self, store: ReplicaStore, keys: KeySpace, committing: Committing, time: SharedTime) -> None:
        self._store = store
        self._keys = keys
        self._committing = committing
        self._time = time

    async def with_value(self, key: str, value: Crdt) -> Submitted:
        """Submit the changes made to a value from `get`, and wait until they are durable.

        Raises:
            KeyTypeError, StaleValueError, JournalError: see `Replicator.update`.
        """
        changes = changes_of(value)
        if changes.key != key:
            raise ValueError(f"this value belongs to key {changes.key!r}, not to {key!r}")
        await self._committing.room()
        await self._keys.reach()
        state = await self._keys.state(key)
        self._check_current(changes)
        state.check_type(value.type_name)
        self._submit(state, value, changes)
        try:
            return await self._outcome(state, changes.under_way)  # another task may have submitted them already
        except StaleValueError as error:
            raise StaleValueError(key, error.reason) from None

    async def with_function(self, key: str, type_name: str, function: Callable[[Any], object]) -> Submitted:
        """Submit the changes that a function makes to the current value, and wait until they are durable.

        Raises:
            KeyTypeError, JournalError: see `Replicator.update`.
        """
        while True:
            await self._committing.room()
            await self._keys.reach()
            state = await self._keys.state(key)
            state.check_type(type_name)
            batch = self._prepare(state, type_name, function)
            if batch is None and state.is_promised:  # the function saw, and relies on, updates that may still fail
                batch = self._committing.carrying(key)
            try:
                return await self._outcome(state, batch)
            except StaleValueError:
                continue  # the replica has moved to another log

    async def delete(self, key: str) -> Submitted:
        """Clear everything known of a key, and wait until that is durable.

        Raises:
            MalformedOperationError, JournalError: see `Replicator.delete`.
        """
        while True:
            await self._committing.room()
            await self._keys.reach()
            state = await self._keys.state(key)
            batch = self._prepare_deletion(state)
            try:
                return await self._outcome(state, batch)
            except StaleValueError:
                continue  # the replica has moved to another log

    @property
    def log_id(self) -> str:
        """The log to which this replica writes."""
        return self._keys.log_id

    async def tidy(self, key: str, versions: Mapping[str, VersionVector]) -> CommitBatch:
        """Forget what was removed from a key within versions that all replicas hold, one for each type.

        This does not wait until the operation is durable.

        Raises:
            JournalError, MalformedStateError: nothing can be written, or the key cannot be read.
        """
        await self._committing.room()
        await self._keys.reach()
        state = await self._keys.state(key)
        batch = self._committing.gathering
        for type_name, version in versions.items():
            self._add_tidying(batch, state, state.typed(type_name), version)
        return batch

    def _add_tidying(self, batch: CommitBatch, state: KeyState, typed: TypedState, version: VersionVector) -> None:
        most = TIDIED_MAX
        while most:
            operations = typed.prepare(partial(Crdt.tidy, version=version, most=most))
            if not operations:
                return
            try:
                self._add(batch, state, typed, operations)
            except ValueError:  # the names of what was removed are too long for one operation
                most //= 10
            else:
                return

    def _check_current(self, changes: LocalChanges) -> None:
        if changes.lost:
            raise StaleValueError(changes.key, changes.lost)
        if changes.log_id != self._keys.log_id:
            raise StaleValueError(changes.key, "the replica writes in another log now")

    def _submit(self, state: KeyState, value: Crdt, changes: LocalChanges) -> None:
        typed = state.typed(value.type_name)
        batch = self._committing.gathering
        operations = changes.take()
        try:
            adopted = typed.adopt(operations, NOTHING_SEEN)
            if adopted:
                self._add(batch, state, typed, adopted, lambda: changes.give_back(value, operations, typed.shown))
                changes.batch = batch
        except BaseException:
            changes.operations = operations
            raise
        value.reload(typed.promised if changes.under_way else typed.shown)

    def _prepare(self, state: KeyState, type_name: str, function: Callable[[Any], object]) -> CommitBatch | None:
        typed = state.typed(type_name)
        batch = self._committing.gathering
        promised = typed.promised
        promised.use_time(self._time)
        promised.use_owners(self._keys.owners)
        operations = typed.prepare(function)
        if not operations:
            return None
        self._add(batch, state, typed, operations)
        return batch

    def _prepare_deletion(self, state: KeyState) -> CommitBatch | None:
        if not (state.is_listed or state.is_promised):
            return None
        used = [typed for typed in state.types.values() if typed.is_used]
        if not used:
            raise MalformedOperationError(f"no value of key {state.key!r} can be read here; it was not deleted")
        batch = self._committing.gathering
        for typed in used:
            self._add(batch, state, typed, typed.prepare(lambda value: value.clear()))
        return batch

    def _add(
        self,
        batch: CommitBatch,
        state: KeyState,
        typed: TypedState,
        operations: list[Any],
        on_failure: Callable[[], None] | None = None,
    ) -> None:
        try:
            items = encoded_items(operations)
        except BaseException:
            typed.take_back_last(len(operations))
            raise
        batch.add(state.key, operations, items, on_failure)

    async def _outcome(self, state: KeyState, batch: CommitBatch | None) -> Submitted:
        """Wait for the commit of a batch. Without a batch there is nothing to wait for."""
        if batch is not None:
            token = await batch.outcome()
            # A replica that holds this entry also holds everything before it.
            return Submitted(token, {token.log_id: token.number})
        token = VersionToken(self._keys.log_id, self._store.vector[self._keys.log_id])
        return Submitted(token, dict(state.entries))
