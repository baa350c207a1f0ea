"""Finds the characters and items that concurrent undos have brought back twice."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from crdts.causality.version_vector import COUNTER_MAX
from crdts.dots import INDEX_BITS
from crdts.runs.returning import ITEM_NUMBERS, first_name_hash, is_returned
from crdts.runs.run import COUNTER_STEP, OFFSET_STEP, Run, dot_of, offset_of
from crdts.runs.settling import Covers
from crdts.runs.store import Range, Returns, RunStore

_BUCKET_TAGS: Final = 64


def doubles(sequence: RunStore, arrived: list[Range], saw: Covers) -> Iterator[tuple[int, int]]:
    """Yield an element of each stretch that is there twice, with its copy, which the stretch's source had not seen."""
    for stretch in arrived:
        parts = (run.part(start, stop) for run, start, stop in sequence.parts_of(stretch) if run.visible)
        if double := next((pair for part in parts for pair in _copies(sequence, part, saw)), None):
            yield double


def _copies(sequence: RunStore, run: Run, saw: Covers) -> Iterator[tuple[int, int]]:
    for origin, own in _origins(run):
        for rival in _returns(sequence).get(origin, ()):
            if saw(dot_of(rival)):
                continue
            if isinstance(run.content, str):
                for other, start, _ in sequence.parts_of(Range(run.start - own + rival, OFFSET_STEP, run.length)):
                    if other.visible:
                        copy = other.start + start * OFFSET_STEP
                        yield copy - rival + own, copy
            elif sequence.is_visible(rival):
                [(writer, counter, _)] = sequence.content_at(sequence.index_of(rival))
                ids = sequence.replica_ids
                if writer in ids and not saw(counter << INDEX_BITS | ids.index(writer)):  # not only its move is new
                    yield own, rival


def _origins(run: Run) -> Iterable[tuple[int, int]]:
    """Return the entries of a visible run for `Returns.by_origin`."""
    if not isinstance(run.content, str):
        items = zip(run.content, range(run.start, run.end, run.step), strict=True)
        return [(first_name_hash(name), element) for name, element in items if _is_returned_item(name)]
    if not is_returned(run.start):
        return ()
    tag = offset_of(run.start)
    buckets = range(tag // _BUCKET_TAGS, (tag + run.length - 1) // _BUCKET_TAGS + 1)
    return [(bucket, run.start - tag * OFFSET_STEP) for bucket in buckets]


def _is_returned_item(name: Any) -> bool:
    """Return whether an element names an item that an undo has brought back to an `ORList`."""
    return type(name) is tuple and [*map(type, name)] == [str, int, int] and name[2] >= ITEM_NUMBERS


def _returns(sequence: RunStore) -> dict[int, set[int]]:
    """Add the new runs to the index of a sequence. A search of all runs for each undo would take quadratic time."""
    ends, by_origin = sequence.returns = sequence.returns or Returns({}, {})
    for replica in range(len(sequence.replica_ids)):
        for step in (OFFSET_STEP, COUNTER_STEP):
            element, known = (COUNTER_MAX + 1) * COUNTER_STEP + replica, ends.get((replica, step), 0)
            directory = sequence.directory(element, step)
            while (run := directory.last_before(element)) is not None and run.end > known:
                element, ends[replica, step] = run.start, max(run.end, ends.get((replica, step), 0))
                for origin, found in _origins(run) if run.visible else ():
                    by_origin.setdefault(origin, set()).add(found)
    return by_origin
