"""Earlier values of a key, from the operations that the log still has.

States contain only the latest value. An earlier one is built again from the first operation of the key on, so all of
them must be in the log. Checkpoints delete old operations that every replica holds.
"""

from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing
from datetime import datetime, timedelta

from anyio.lowlevel import checkpoint

from calliope.runtime.instants import EPOCH
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.versioned import Versioned
from crdts import CausalityError, Crdt, Dot, Operation, VersionVector
from crdts.across_types import forgetting
from crdts.causality.version_vector import NOTHING_SEEN
from replication.errors import VersionNotKeptError
from replication.keys.states.endings import ANEW, FORGETS, RETIRES, ending_before, endings_in, forgetting_in
from replication.keys.states.key_state import KeyState
from replication.keys.states.list_clocks import LIFT

PAGE_BYTES = 1024 * 1024
"""How much of the log to read at once."""


async def past_value[C: Crdt](store: ReplicaStore, state: KeyState, current: C, until: VersionVector | datetime) -> C:
    """Return the value that a key had at a version, or at a time.

    Args:
        store: the store of the journal.
        state: the state of the key.
        current: its current value.
        until: the `version` of an earlier value, or a time with an offset. The writers' clocks say when changes were
            made.

    Raises:
        VersionNotKeptError: the log lacks some of the operations, or this replica has not received them yet.
    """
    key = state.key
    async with aclosing(changes_of(store, key)) as logged:
        changes = [state.in_full(change) async for change in logged if change.items[0].type_name == current.type_name]
    beginners = {change.writer for change in changes if change.counter == 1 or ANEW in change.metadata}
    is_retired = any(RETIRES in change.metadata for change in changes)  # the removals of such logs are in no version
    if is_retired or not beginners.issuperset(current.version) or not _is_causal(changes):
        raise VersionNotKeptError(key)
    value = type(current)(current.replica_id)
    try:
        if isinstance(until, datetime):
            stamp = (until - EPOCH) // timedelta(microseconds=1)
            _replay_to_time(value, changes, stamp)
            is_kept = bool(value.version) or await _reaches_back(store, stamp)
        else:
            until = until.without(LIFT)
            _replay_to_version(value, changes, until)
            is_kept = value.version == until
    except CausalityError as error:
        raise VersionNotKeptError(key) from error
    if not is_kept:
        raise VersionNotKeptError(key)
    return value


def _is_causal(changes: list[Versioned]) -> bool:
    """Return whether no change comes after one that has seen it. A newcomer of 0.2.4 could break this order."""
    seen: dict[str, int] = {}
    for change in changes:
        if change.counter <= seen.get(change.writer, 0):
            return False
        seen |= {writer: counter for writer, counter in change.observed.items() if counter > seen.get(writer, 0)}
    return True


def _replay_to_time(value: Crdt, changes: list[Versioned], stamp: int) -> None:
    """Apply the changes up to a time. Forgetting changes no value, so operations that forget are only counted."""
    for change in changes:
        if change.timestamp <= stamp:
            _replay(value, change, operations_of(change, value.type_name), change.observed.keys() & {LIFT})


def _replay_to_version(value: Crdt, changes: list[Versioned], until: VersionVector) -> None:
    """Apply the operations within a version. The clears that preceded forgetting are not within it any more."""
    first = {c.writer: c.counter for c in changes if ANEW in c.metadata and c.counter <= until[c.writer]}
    for change in changes:
        if FORGETS in change.metadata:
            endings = endings_in(forgetting_in(change))
            if not any(0 < until[name] <= last.counter for name, last in endings.items()):  # else it came later
                forgetting.forget(value, {name: last for name, last in endings.items() if name in until})
        if change.counter >= first.get(change.writer, 1):
            wanted = [each for each in operations_of(change, value.type_name) if each.counter <= until[change.writer]]
            if wanted and change.writer not in value.version and change.counter > 1:
                _check_was_forgotten(change, changes)
                forgetting.resume(value, change.writer, ending_before(change))
            _replay(value, change, wanted, change.observed)


def _check_was_forgotten(change: Versioned, changes: list[Versioned]) -> None:
    """Check that the operations of a writer before a change were forgotten, not only deleted from the log."""
    endings = [endings_in(forgetting_in(each)).get(change.writer) for each in changes if FORGETS in each.metadata]
    if ANEW not in change.metadata and not any(last and last.counter == change.counter - 1 for last in endings):
        raise CausalityError("earlier operations are missing", {change.writer: change.counter - 1})


def _replay(value: Crdt, change: Versioned, operations: list[Operation], may_lack: Collection[str]) -> None:
    """Apply some operations of a change, although they may have seen forgotten operations of some writers."""
    if operations and ANEW in change.metadata:
        forgetting.resume(value, change.writer, ending_before(change))
    version = value.version
    forgotten = {writer: change.observed[writer] for writer in may_lack if writer not in version}
    with forgetting.having_seen(value, forgotten, operations if forgotten else ()):
        for operation in operations:
            if FORGETS in change.metadata:
                forgetting.count(value, operation)
            else:
                value.apply(operation)


async def _reaches_back(store: ReplicaStore, stamp: int) -> bool:
    """Return whether the log has all operations since a time. Before that, a forgotten key may have existed."""
    position, is_complete = 0, not store.floor
    while not is_complete:
        page = await store.read_log(have=NOTHING_SEEN, after=position, bytes_max=PAGE_BYTES)
        for entry in page.entries:
            if entry.kind == "operations":
                return all(change.timestamp <= stamp for change in entry.changes)
        position, is_complete = page.through, page.complete
    return not store.floor


async def changes_of(store: ReplicaStore, key: str, after: int = 0) -> AsyncGenerator[Versioned]:
    """Yield the changes of a key that the log has after a position, in the order of the log."""
    position, is_complete = after, False
    while not is_complete:
        page = await store.read_log(have=NOTHING_SEEN, after=position, bytes_max=PAGE_BYTES)
        for entry in page.entries:
            if entry.kind == "operations":
                for change in entry.changes:
                    if change.stream_id == key:
                        yield change
        position, is_complete = page.through, page.complete
        await checkpoint()


def operations_of(change: Versioned, type_name: str) -> list[Operation]:
    """Return the operations of one CRDT type in a change."""
    return [
        Operation.from_payload(item.payload, Dot(change.writer, counter), _version(change, counter))
        for counter, item in enumerate(change.items, change.counter)
        if item.type_name == type_name
    ]


def _version(change: Versioned, counter: int) -> VersionVector:
    return VersionVector({**change.observed, change.writer: counter})
