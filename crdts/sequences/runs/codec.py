"""The plain form of a sequence of runs, for bytes and for comparison.

A run is a tuple: the sum of the marks below; the dot of its *last* element; its content, or its length if it is
deleted. Then come the parts that the marks announce: the offset of its first element; its clock; the dot and the offset
of its parent; and for each replica that deleted it, the highest dot and the growth, -1, 0 or 1.

The form does not depend on how the runs were created: from the first run on, each is as long as possible. So sequences
that have seen the same operations and were folded by the same version have the same form.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from crdts.dots import FIRST, Encoder
from crdts.sequences.runs.run import COUNTER_STEP, START, Run, dot_of, offset_of

BY_OFFSETS: Final = 1  # one operation inserted the elements
DELETED: Final = 2
UNSETTLED: Final = 4
RIGHT: Final = 8  # the run is a right child
ON_START: Final = 16  # the parent is the start of the document
MARKS_MAX: Final = 31

Merge = Callable[[list[Any]], Any]


def dump_runs(runs: Iterable[Run], encoder: Encoder, merge: Merge) -> tuple[Any, ...]:
    """Return the plain form of runs.

    Args:
        runs: the runs in document order.
        encoder: writes dots.
        merge: returns the contents of neighbouring runs as one.
    """
    return tuple([_dump(group, encoder, merge) for group in _groups(runs)])


def _groups(runs: Iterable[Run]) -> Iterator[list[Run]]:
    """Yield groups of runs that are written as one run. Deleted runs are joined into one new run."""
    group: list[Run] = []
    for run in runs:
        rest = _rest(group, run if run.visible else run.part(0, run.length))
        if rest is not None:
            if group:
                yield group
            group = [rest]
    if group:
        yield group


def _rest(group: list[Run], run: Run) -> Run | None:
    """Add the part of a run that continues the group, and return the rest; None if nothing is left."""
    if not group:
        return run
    last = group[-1]
    if last.is_continued_by(run):
        if run.visible:
            group.append(run)
        else:
            last.absorb(run)
        return None
    if last.deletions and run.length > 1 and last.is_continued_by(first := run.part(0, 1)):
        last.absorb(first)
        return run.part(1, run.length)
    return run


def _dump(group: list[Run], encoder: Encoder, merge: Merge) -> tuple[Any, ...]:
    run, last = group[0], group[-1]
    marks = 0 if run.step == COUNTER_STEP else BY_OFFSETS
    plain = [
        encoder.dots(dot_of(last.end - last.step)),
        last.length if run.deletions else merge([r.content for r in group]),
    ]
    if marks & BY_OFFSETS:
        plain.append(offset_of(run.start))
    if run.clock:
        marks |= UNSETTLED | (RIGHT if run.hangs_right else 0) | (ON_START if run.parent == START else 0)
        plain.append(run.clock)
        if run.parent != START:
            plain += encoder.dots(dot_of(run.parent)), offset_of(run.parent)
    if run.deletions:
        marks |= DELETED
        plain.extend(part for pair in _dump_deletions(run, encoder) for part in pair)
    return marks, *plain


def _dump_deletions(run: Run, encoder: Encoder) -> list[tuple[Any, int]]:
    return sorted(
        (encoder.dots(first + max(growth, 0) * (run.length - 1)), growth // FIRST) for first, growth in run.deletions
    )
