"""How every replica knows that an element is a deleted one that has returned, and where a deleted element belongs.

An undo inserts new elements. It cannot hang them on their traces: another replica may forget a trace at any time, and
would then put them elsewhere. So they hang on a visible neighbour, on the far side of all other traces in between.

The link to the trace is in the new element's identity. An insertion can begin at any offset, and an undo chooses the
*tag* of the deleted element: a hash of its identity, above all ordinary offsets. The tag of a returned element is its
offset, so it stays the same through any number of undos, and after the trace is forgotten. Tags never decide where an
operation takes effect. If two are equal by chance, replicas still agree.

A move gives an item a new element, and so a new tag. So an item of an `RGA` returns by a move, which names the item. An
item of an `ORList` needs a new name, whose number contains a hash of its first name.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property, lru_cache
from hashlib import blake2b
from itertools import accumulate, pairwise
from math import inf
from typing import Final

from crdts.dots import INDEX_MASK
from crdts.sequences.runs.run import COUNTER_STEP, OFFSET_STEP, START, Run, counter_of, offset_of
from crdts.sequences.runs.store import Range, RunStore

TAG_MIN: Final = 1 << 31
_HASHES: Final = 1 << 30
_NUMBERS: Final = 1 << 29  # leaves room above the highest tag for the rest of an insertion
ITEM_NUMBERS: Final = 1 << 22  # in the name of a returned item, the hash is above these

type Key = tuple[int, ...]


def tag_of(element: int, step: int, replica_ids: list[str]) -> int:
    """Return the tag of an element in a run with a step. The elements of a run have consecutive tags."""
    offset, counter = offset_of(element), counter_of(element)
    if offset >= TAG_MIN:
        return offset
    series, number = (0, counter) if step == COUNTER_STEP else (counter, offset)
    return _first_tag(series, replica_ids[element & INDEX_MASK]) + number % _NUMBERS


@lru_cache(maxsize=256)
def _first_tag(series: int, replica_id: str) -> int:
    return TAG_MIN + int.from_bytes(blake2b(f"{series} {replica_id}".encode(), digest_size=4).digest()) % _HASHES


def first_name_hash(name: tuple[str, int, int]) -> int:
    """Return the hash of the name that an item of an `ORList` had before any undo brought it back."""
    replica_id, counter, number = name
    text = f"{counter} {number} {replica_id}"
    return number // ITEM_NUMBERS or 1 + int.from_bytes(blake2b(text.encode(), digest_size=5).digest())


def is_returned(element: int) -> bool:
    """Return whether an undo has inserted an element."""
    return bool(element & TAG_MIN * OFFSET_STEP)


class Homes:
    """The order that a sequence would have if each element had returned to its first trace, its *home*.

    An element that hangs on a returned one goes with it. The sequence must not change while this object is in use.
    """

    def __init__(self, sequence: RunStore) -> None:
        self._sequence = sequence
        self._prefixes: dict[Run, Key] = {}

    def latest(self, element: int) -> int | None:
        """Return the element that stands for an element now, a visible one if possible; None if none is known."""
        run = self._sequence.run_of(element)
        if run is not None and run.visible:
            return element
        steps = (run.step,) if run else (OFFSET_STEP,) if offset_of(element) else (OFFSET_STEP, COUNTER_STEP)
        twins = [twin for step in steps for twin in self._returned.with_tag(self._tag(element, step))]
        if shown := [twin for holder, twin in twins if holder.visible]:
            return min(shown, key=self._sequence.index_of)
        return element if run else min((twin for _, twin in twins), key=self._sequence.index_of, default=None)

    def index_of(self, element: int) -> int:
        """Return how many visible elements belong before an element of the sequence, which may be deleted."""
        sequence = self._sequence
        index = start = sequence.index_of(element)
        if sequence.is_visible(element) or not self._returned:
            return index
        key = self._key(element)
        while index and self._key_at(index - 1) > key:
            run = self._run_of(sequence.element_at(index - 1))
            index -= run.length - (count := self._count_before(run, key))
            if count:
                break
        while start <= index < len(sequence) and self._key_at(index) < key:
            run = self._run_of(sequence.element_at(index))
            index += (count := self._count_before(run, key))
            if count < run.length:
                break
        return index

    def is_known(self, element: int) -> bool:
        """Return whether an element of the sequence has a home: it has not returned, or its first trace is left."""
        return not is_returned(self._home(element))

    @property
    def has_returns(self) -> bool:
        """Whether an undo has inserted any element, visible or not."""
        return bool(self._returned)

    def shown_again(self) -> Iterator[Run]:
        """Yield the visible runs that have returned."""
        return (run for run in self._returned.runs if run.visible)

    def around(self, elements: Iterable[int], margin: int) -> list[Range]:
        """Return the homes from that of one element to that of another, with `margin` runs on each side, in order."""
        present = [each for each in elements if self._sequence.run_of(each)]
        ranks = [self._ranks[self._run_of(each)] for each in {*present, *map(self._home, present)}]
        if not ranks:
            return []
        runs = list(self._ranks)[max(min(ranks) - margin, 0) : max(ranks) + margin + 1]
        if not any(is_returned(run.start) for run in runs):
            return [Range(run.start, run.step, run.length) for run in runs]
        cuts = {run: {0, run.length} for run in runs if not is_returned(run.start)}
        for run in runs:  # what was typed into returned text belongs into its traces
            traces = () if run in cuts else self._deleted.overlapping(offset_of(run.start), run.length)
            for trace, offset, _, length in traces:
                cuts.get(trace, set()).update((offset, offset + length))
        parts = (
            Range(run.start + start * run.step, run.step, stop - start)
            for run, offsets in cuts.items()
            for start, stop in pairwise(sorted(offsets))
        )
        return sorted(parts, key=lambda part: self._key(part.start))

    def deleters_around(self, trace: int, index: int) -> tuple[int, int]:
        """Return how often the deleting replica changes before and after a trace, among the traces at an index."""
        if len(self._deleters) < 2:
            return 0, 0
        keys, changes = self._traces
        first = bisect_left(keys, (*self._key_at(index - 1), 0)) if index else 0
        stop = bisect_left(keys, self._key_at(index)) if index < len(self._sequence) else len(keys)
        own = bisect_left(keys, (*self._key(trace), 0)) - 1
        if not first <= own < stop:
            return 0, 0
        return changes[own] - changes[first], changes[stop - 1] - changes[own]

    def _count_before(self, run: Run, key: Key) -> int:
        return bisect_left(range(run.start, run.end, run.step), key, key=self._key)

    def _key_at(self, index: int) -> Key:
        return self._key(self._sequence.element_at(index))

    def _key(self, element: int) -> Key:
        """Return the sort key of an element."""
        home = self._home(element)
        run = self._run_of(home)
        return *self._prefix(run), self._ranks[run], home, 0

    def _home(self, element: int) -> int:
        if not is_returned(element):
            return element
        age = _age(self._run_of(element))
        older = [(_age(run), twin) for run, twin in self._deleted.with_tag(offset_of(element)) if _age(run) < age]
        return min(older)[1] if older else element

    def _run_of(self, element: int) -> Run:
        run = self._sequence.run_of(element)
        assert run is not None
        return run

    def _tag(self, element: int, step: int) -> int:
        return tag_of(element, step, self._sequence.replica_ids)

    def _prefix(self, run: Run) -> Key:
        """Return what sorts a run below a returned element beside that element's home, the newest nearest."""
        prefixes, open_runs = self._prefixes, [run]
        while run not in prefixes:  # without recursion, because the tree can be as deep as the text is long
            child = open_runs[-1]
            holder = self._sequence.run_of(child.parent) if child.clock >= self._first_return else None
            if holder is None or child.parent == START or _age(holder) >= _age(child):
                prefixes[open_runs.pop()] = ()
                continue
            home = self._home(child.parent)
            above = self._run_of(home)
            if above not in prefixes:
                open_runs.append(above)
                continue
            side = 1 if child.hangs_right else -1
            beside = () if home == child.parent else (self._ranks[above], home, side, -side * child.clock)
            prefixes[open_runs.pop()] = prefixes[above] + beside
        return prefixes[run]

    @cached_property
    def _first_return(self) -> float:
        """The clock of the oldest returned element. No older run can be below one."""
        return min((run.clock for run in self._returned.runs), default=inf)

    @cached_property
    def _ranks(self) -> dict[Run, int]:
        return {run: rank for rank, run in enumerate(self._sequence.runs())}

    @cached_property
    def _deleters(self) -> set[int]:
        return {dot & INDEX_MASK for run in self._sequence.runs() for dot, _ in run.deletions}

    @cached_property
    def _traces(self) -> tuple[list[Key], list[int]]:
        """The keys of the deleted runs in order, and for each one how often the deleting replica has changed."""
        ids = self._sequence.replica_ids
        deleted = (run for run in self._sequence.runs() if not run.visible)
        found = sorted(
            (self._key(run.start), min(ids[dot & INDEX_MASK] for dot, _ in run.deletions)) for run in deleted
        )
        changes = (one[1] != other[1] for one, other in pairwise(found))
        return [key for key, _ in found], list(accumulate(changes, initial=0))

    @cached_property
    def _returned(self) -> ByTag:
        runs = [run for run in self._sequence.runs() if is_returned(run.start)]
        return ByTag(runs, self._sequence.replica_ids)

    @cached_property
    def _deleted(self) -> ByTag:
        return ByTag([run for run in self._sequence.runs() if not run.visible], self._sequence.replica_ids)


class ByTag:
    """Finds the elements of some runs by their tags. A run is in one or two buckets that are at least as long as it."""

    def __init__(self, runs: list[Run], replica_ids: list[str]) -> None:
        self.runs = runs
        self._buckets: defaultdict[tuple[int, int], list[tuple[int, Run]]] = defaultdict(list)
        for run in runs:
            first, bits = tag_of(run.start, run.step, replica_ids), run.length.bit_length()
            for bucket in {first >> bits, (first + run.length) >> bits}:
                self._buckets[bits, bucket].append((first, run))
        self._sizes = sorted({bits for bits, _ in self._buckets})

    def __bool__(self) -> bool:
        return bool(self.runs)

    def with_tag(self, tag: int) -> Iterator[tuple[Run, int]]:
        """Yield the elements with a tag, each after its run."""
        for bits in self._sizes:
            for first, run in self._buckets.get((bits, tag >> bits), ()):
                if 0 <= tag - first < run.length:
                    yield run, run.start + (tag - first) * run.step

    def overlapping(self, tag: int, count: int) -> Iterator[tuple[Run, int, int, int]]:
        """Yield each run with some of `count` tags, where they begin in the run and among the tags, and how many."""
        for bits in self._sizes:
            buckets: Iterable[int] = (spanned := range(tag >> bits, (tag + count - 1 >> bits) + 1))
            if len(spanned) > len(self._buckets):  # a few forged bytes can claim a run of billions of elements
                buckets = sorted(bucket for size, bucket in self._buckets if size == bits and bucket in spanned)
            for bucket in buckets:
                for first, run in self._buckets.get((bits, bucket), ()):
                    start, stop = max(first, tag), min(first + run.length, tag + count)
                    if start < stop and start >> bits == bucket:
                        yield run, start - first, start - tag, stop - start


def _age(run: Run) -> tuple[int, int]:
    return run.clock, run.start
