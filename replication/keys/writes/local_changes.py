"""`LocalChanges`: the changes made to a value from `get`, until they are submitted."""

from collections.abc import Callable, Sequence
from typing import Any

from crdts import Crdt, Operation
from crdts.causality.allowance import allowance
from crdts.causality.owners import Owners
from crdts.elements.copies import reload, watch
from replication.keys.writes.commit_batch import CommitBatch


class LocalChanges:
    """The operations prepared on a value since `get` returned it, or since they were last submitted.

    This object is the listener of the value, so the value leads to it.

    Attributes:
        key: the key of the value.
        log_id: the log for which the value prepares operations.
        operations: the operations, in order.
        lost: why they can no longer be submitted; empty if they can.
        batch: the commit with the operations submitted last, until it has finished; see `under_way`.
    """

    __slots__ = ("batch", "key", "log_id", "lost", "operations")

    def __init__(self, key: str, log_id: str) -> None:
        self.key = key
        self.log_id = log_id
        self.operations: list[Operation] = []
        self.lost = ""
        self.batch: CommitBatch | None = None

    def __call__(self, operation: Operation) -> None:
        """Record an operation."""
        self.operations.append(operation)
        if len(self.operations) > allowance().operations:
            allowance().refuse_count()

    def __getstate__(self) -> tuple[None, dict[str, Any]]:
        """Leave the commit out of a pickle or a deep copy. The copy would not learn that it has failed."""
        lost = "it was copied during an update of it" if self.under_way else self.lost
        return None, {name: getattr(self, name) for name in self.__slots__} | {"batch": None, "lost": lost}

    def may_renumber(self, counter: int) -> bool:
        """Return whether an operation is not submitted yet, so that it may still get another number."""
        return bool(self.operations) and counter >= self.operations[0].counter

    @property
    def under_way(self) -> CommitBatch | None:
        """The unfinished commit with the operations submitted last, or None."""
        if self.batch is not None and self.batch.done.is_set():
            self.batch = None
        return self.batch

    def take(self) -> list[Operation]:
        """Return the operations, and remove them from here."""
        operations, self.operations = self.operations, []
        return operations

    def discard(self, reason: str) -> None:
        """Drop the operations. The value still shows them, so it can no longer be submitted."""
        if self.take():
            self.lost = reason

    def give_back(self, value: Crdt, operations: Sequence[Operation], state: Crdt) -> None:
        """Restore a value after its commit failed, so that its operations can be submitted again.

        If the value was changed again during the commit, the new changes build on operations that do not exist, and are
        lost.
        """
        if self.operations:
            self.lost = "it was changed again during an update of it, and that update failed"
            return
        renewed = state.copy()
        try:
            self.operations = renewed.adopt(operations)
        except Exception as error:  # other operations took its numbers, or used up its rights
            self.lost = f"its changes no longer fit the current state ({error})"
            return
        reload(value, renewed)


def handed_out[C: Crdt](state: C, key: str, time: Callable[[], float | None], owners: Owners) -> C:
    """Return a copy of a state that records the changes made to it, and knows the time and the owners of rights."""
    value: C = state.copy()
    value.use_time(time)
    value.use_owners(owners)
    value.listen(LocalChanges(key, value.replica_id))
    watch(value)
    return value


def handed_out_again[C: Crdt](value: C, key: str) -> C:
    """Return another copy of a value from `get` that has not been changed."""
    copy: C = value.copy()
    copy.listen(LocalChanges(key, value.replica_id))
    watch(copy)
    return copy


def changes_of(value: Crdt) -> LocalChanges:
    """Return the changes made to a value from `get`.

    Raises:
        ValueError: the value does not come from a replicator.
    """
    listener: Any = value._root.listener  # noqa: SLF001 - only its listener connects a value with its key
    if not isinstance(listener, LocalChanges):
        raise ValueError(f"{value!r:.100} does not come from `get`, so its changes are unknown")
    return listener
