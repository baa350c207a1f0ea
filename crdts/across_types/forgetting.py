"""Removes whole writers from a state, so that a deleted value leaves nothing.

After `clear`, a state still names all of its writers: in its version, and a counter also in its totals. `forget`
removes a writer's operations up to a counter, and then the writer itself. The state is then like one that has never
seen this writer. The caller must know that nothing is left of these operations, and must keep two rules:

* A forgotten writer never uses its counters again, and a counter's totals never fall. Otherwise an old `clear` could
  undo new operations. So the writer goes on after a higher `Ending`, and every replica calls `resume` with it.
* An operation may have seen a forgotten writer. It is applied within `having_seen`.

A state can still refer to a forgotten writer: a moved item of a list is named after its first insertion. Such a writer
stays in the version, without any operations of its own.

The clock of a new element in a list is the sum of the version, which forgetting lowers. The caller must keep this sum
at `highest_clock` or above.
"""

# ruff: noqa: SLF001 - this module is a part of `Crdt`, kept apart because only a node needs it

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from typing import Any, NamedTuple

from crdts.causality.operation import Operation
from crdts.causality.packed_dots import Join, Stable
from crdts.causality.version_vector import VersionVector
from crdts.causality.wire import decode
from crdts.counters.plain import GCounter, PNCounter
from crdts.counters.totals import Totals
from crdts.crdt import Crdt, _state
from crdts.crdt_type import crdt_type
from crdts.errors import CrdtError
from crdts.sequences.or_list import ORList
from crdts.sequences.rga import _Sequence


class Ending(NamedTuple):
    """How far a writer has come in a state.

    Attributes:
        counter: the counter of its last operation.
        totals: in a counter, the sum of its increments, and of its decrements if there can be any. Otherwise empty.
    """

    counter: int
    totals: tuple[int, ...] = ()


def ending_of(value: Crdt, writer: str) -> Ending:
    """Return how far a writer has come in a state."""
    clock = value._root
    return Ending(clock.seen(writer), tuple([totals.of(writer, clock.replica_id) for totals in _totals_of(value)]))


def own_and_others(value: Crdt) -> tuple[int, VersionVector]:
    """Return the version in two parts, neither of which must be built: the own counter, and those of other writers."""
    clock = value._root
    return clock.counter, clock.shared_past()


def has_seen(value: Crdt, writer: str) -> bool:
    """Return `writer in value.version`, without copying the counters of all writers."""
    return value._root.seen(writer) > 0


def has_seen_any(value: Crdt) -> bool:
    """Return `bool(value.version)`, without copying the counters of all writers."""
    clock = value._root
    return bool(clock.counter or clock.shared_past())


def undone_of(value: Crdt, writer: str) -> tuple[int, ...]:
    """Return how much of a writer's totals in a counter is undone; see `Ending.totals`."""
    return tuple([totals.undone.get(writer, 0) for totals in _totals_of(value)])


def can_forget(value: Crdt) -> bool:
    """Return whether a cleared state has nothing but the names of its writers, so that forgetting changes no value.

    A list or text keeps its writers, because the clocks of its elements count their operations.
    """
    if _is_sequence(type(value)):
        return False
    if not value._keeps_dots:
        return bool(_totals_of(value))
    empty = type(value)(value.replica_id)
    empty._root.absorb(value.version)
    return value == empty


def keeps_writers(data: bytes) -> bool:
    """Return whether the bytes of a cleared state already show that `can_forget` is false, without building the state.

    That is so for a list or text, and for a map or document that keeps the places of one. In doubt, return False.
    """
    try:
        form = decode(_state, data)
        kind = crdt_type(form.type_name)
    except CrdtError:  # building the state reports damage and unknown types
        return False
    # `can_forget` compares with an empty state. It first folds away what is stable, which bytes cannot show.
    return _is_sequence(kind) or (kind._keeps_dots and not form.stable and bytes(form.state) != _empty_state(kind))


def join(value: Crdt, other: Crdt) -> None:
    """Merge a state into another one, piece by piece. `merge` would trust that the higher version is the newer state.

    Raises:
        CausalityError: see `Crdt.merge`.
    """
    if value.stable_version or other.stable_version:  # folded pieces cannot be compared
        value.merge(other)
        return
    value._join(other, Join(value._root.table, value.version, other._root.table, other.version))
    value._root.absorb(other.version)


def forget(value: Crdt, endings: Mapping[str, Ending]) -> None:
    """Remove the operations of some writers up to their endings, and each writer without later operations."""
    clock = value._root
    known = {writer: ending for writer, ending in endings.items() if clock.seen(writer)}
    ended = [writer for writer, ending in known.items() if clock.seen(writer) <= ending.counter]
    if len(ended) == len(clock.version):
        value.reload(type(value)(value.replica_id))
    else:
        _remove(value, known)
        _release(value, ended)


def resume(value: Crdt, writer: str, ending: Ending) -> None:
    """Let a writer go on after an ending. Its operations up to there count as seen and removed."""
    _remove(value, {writer: ending})
    value._root.absorb(VersionVector({writer: ending.counter}))


def count(value: Crdt, operation: Operation) -> bool:
    """Count an operation as seen without letting it take effect, and return whether it is new.

    Raises:
        CausalityError: see `Crdt.apply`.
    """
    is_new = value._root.admits(operation)
    if is_new:
        value._root.record(operation)
    return is_new


def count_as_seen(value: Crdt, counters: Mapping[str, int]) -> None:
    """Count the operations of some writers as seen, although they have left nothing in the state."""
    value._root.absorb(VersionVector(counters))


def count_as_unseen(value: Crdt, writer: str) -> None:
    """Undo `count_as_seen` for a writer."""
    if value._root.seen(writer):
        value._root.drop([writer])


def highest_clock(value: Crdt, version: VersionVector) -> int:
    """Return the highest clock of the elements within a version, in all lists and texts of a state; 0 if none."""
    covers = Stable(value._root.table, version).covers
    runs = (run for part in value._sequences() if isinstance(part, _Sequence) for run in part._runs.runs())
    return max((run.clock_at(length - 1) for run in runs if (length := run.count_leading(covers))), default=0)


@contextmanager
def having_seen(value: Crdt, forgotten: Mapping[str, int], operations: Collection[Operation]) -> Iterator[None]:
    """Count forgotten operations as seen during a block, in which operations that have seen them take effect."""
    absent = [writer for writer in forgotten if not value._root.seen(writer)]
    count_as_seen(value, forgotten)
    try:
        yield
    finally:  # the state can refer only to a writer that an operation names; searching a large state takes long
        payloads = [operation.payload for operation in operations]
        named = [writer for writer in absent if any(writer.encode() in payload for payload in payloads)]
        _drop(value, [writer for writer in absent if writer not in named])
        _release(value, named)


@lru_cache(maxsize=256)
def _is_sequence(kind: type) -> bool:
    return issubclass(kind, _Sequence | ORList)


@lru_cache(maxsize=256)
def _empty_state(kind: type[Crdt]) -> bytes:
    return bytes(decode(_state, kind("empty").to_bytes()).state)


def _totals_of(value: Any) -> tuple[Totals, ...]:
    bases = type(value).__mro__  # `isinstance` is slow where it fails, because the classes are abstract
    if PNCounter in bases:
        return value._ups, value._down_totals
    return (value._ups,) if GCounter in bases else ()


def _remove(value: Crdt, endings: Mapping[str, Ending]) -> None:
    """Undo the operations of some writers up to their endings."""
    for writer, ending in endings.items():
        for totals, total in zip(_totals_of(value), ending.totals, strict=False):
            totals.undo_through(writer, total, value.replica_id)
    clock = value._root
    seen = VersionVector({writer: ending.counter for writer, ending in endings.items() if clock.seen(writer)})
    if seen and value._keeps_dots:  # a join removes what the other side has seen and does not have
        empty = type(value)(value.replica_id)
        value._join(empty, Join(clock.table, clock.version, empty._root.table, seen))


def _release(value: Crdt, writers: Collection[str]) -> None:
    """Drop those of some writers without operations to which the state does not refer."""
    if not writers or not value._keeps_dots or _is_whole_without(value, writers):
        _drop(value, writers)
    else:
        _drop(value, [writer for writer in writers if _is_whole_without(value, [writer])])


def _is_whole_without(value: Crdt, writers: Collection[str]) -> bool:
    """Return whether a state reads back unchanged if its version lacks some writers."""
    copied = value.copy()
    _drop(copied, writers)
    try:
        read = type(value).from_bytes(copied.to_bytes(), value.replica_id)
    except CrdtError, LookupError:
        return False
    read._root.absorb(value.version)
    return read == value


def _drop(value: Crdt, writers: Collection[str]) -> None:
    for totals in _totals_of(value):
        totals.drop(writers, value.replica_id)
    value._root.drop(writers)
