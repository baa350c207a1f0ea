"""Removes whole writers from a state, so that a deleted value leaves nothing, and a living one no ended writers.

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
from typing import Any, NamedTuple

from crdts.causality.operation import Operation
from crdts.causality.packed_dots import INDEX_MASK, Dots, Encoder, Join, ReplicaTable, Stable, as_tuple
from crdts.causality.version_vector import VersionVector
from crdts.causality.wire import encode
from crdts.counters.bounded import BoundedCounter
from crdts.counters.plain import GCounter, PNCounter
from crdts.counters.totals import Totals
from crdts.crdt import TIDIED_MAX, Crdt
from crdts.crdt_type import CrdtType, Thorough
from crdts.errors import CrdtError
from crdts.maps import ORMap
from crdts.or_list import ORList
from crdts.sequence import _Sequence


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
    own = value.replica_id
    return Ending(value._root.seen(writer), tuple([totals.of(writer, own) for totals in _totals_of(value)]))


def endings_of(value: Crdt) -> dict[str, Ending]:
    """Return how far each writer has come in a state."""
    return {writer: ending_of(value, writer) for writer in value.version}


def undone_of(value: Crdt, writer: str) -> tuple[int, ...]:
    """Return how much of a writer's totals in a counter is undone; see `Ending.totals`."""
    return tuple([totals.undone.get(writer, 0) for totals in _totals_of(value)])


def can_forget(value: Crdt) -> bool:
    """Return whether nothing is left of a state once all its writers are forgotten.

    This is so for all types of this package, and for every other type that tags all of its state with dots.
    """
    if not (value._keeps_dots or _totals_of(value)):
        return False
    copied, empty = value.copy(), type(value)(value.replica_id)
    _remove(copied, endings_of(value))
    for totals in _totals_of(copied):
        totals.drop(value.version, value.replica_id)
    empty._root.absorb(value.version)
    return copied == empty


def needs_thorough_tidy(value: Crdt, version: VersionVector) -> bool:
    """Return whether a thorough `tidy` within a version would differ from a plain one."""
    covers = Stable(value._root.table, version).covers
    return bool(value._waste(Thorough(covers), TIDIED_MAX) != value._waste(covers, TIDIED_MAX))


def writers_without_data(value: Crdt) -> set[str]:
    """Return the writers that can be forgotten while the value lives on: the state has no dot of theirs.

    No writer qualifies in a counter without dots, or in a state with a type of another package, which may depend on its
    writers in other ways. Nor with a `BoundedCounter`: a forgotten operation can be applied again until the operation
    that forgets it follows, and would spend another writer's rights twice.
    """
    kinds = {type(part) for part in _parts_of(value)}
    if not value._keeps_dots or BoundedCounter in kinds or any(not k.__module__.startswith("crdts.") for k in kinds):
        return set()
    table = value._root.table
    encoder = _NotingEncoder(table, value.version)
    encode(value._dump(encoder))  # parts of a dump are converted only when they are encoded
    return {*value.version} - {table.replica_ids[index] for index in encoder.indexes}


def is_unchanged_without(value: Crdt, writers: Collection[str]) -> bool:
    """Return whether forgetting some writers takes them out of the version, and changes nothing else."""
    copied, version = value.copy(), value.version
    forget(copied, {writer: Ending(version[writer]) for writer in writers})
    are_gone = not any(writer in copied.version for writer in writers)
    count_as_seen(copied, version)
    return are_gone and copied == value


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
    runs = (run for part in _parts_of(value) if isinstance(part, _Sequence) for run in part._runs.runs())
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


class _NotingEncoder(Encoder):
    """An encoder that notes the replicas of all dots, by their indexes."""

    __slots__ = ("indexes",)

    def __init__(self, table: ReplicaTable, version: VersionVector) -> None:
        super().__init__(table, version)
        self.indexes: set[int] = set()

    def dots(self, dots: Dots) -> Dots:
        self.indexes.update([dot & INDEX_MASK for dot in as_tuple(dots)])
        return super().dots(dots)

    def dots_of_keys(self, dots: Collection[Any]) -> list[Dots]:
        return [self.dots(each) for each in dots]

    @property
    def single_dots(self) -> None:
        return None


def _parts_of(value: CrdtType) -> Iterator[CrdtType]:
    """Yield a CRDT and all CRDTs in it."""
    yield value
    if isinstance(value, ORList):
        yield from _parts_of(value._parts)
    elif isinstance(value, ORMap):
        for _, _, entry in value._all_stored():
            yield from _parts_of(entry.value)


def _totals_of(value: Crdt) -> tuple[Totals, ...]:
    if isinstance(value, PNCounter):
        return value._ups, value._down_totals
    return (value._ups,) if isinstance(value, GCounter) else ()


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
    except (CrdtError, LookupError):
        return False
    read._root.absorb(value.version)
    return read == value


def _drop(value: Crdt, writers: Collection[str]) -> None:
    for totals in _totals_of(value):
        totals.drop(writers, value.replica_id)
    value._root.drop(writers)
