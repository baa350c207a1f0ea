"""Read and check the plain form of a sequence of runs. `crdts.sequences.runs.codec` describes the form."""

from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any

from crdts.causality.version_vector import COUNTER_MAX
from crdts.causality.wire import expect
from crdts.dots import FIRST, INDEX_MASK, Decoder
from crdts.errors import MalformedOperationError
from crdts.sequences.runs.codec import BY_OFFSETS, DELETED, MARKS_MAX, ON_START, RIGHT, UNSETTLED
from crdts.sequences.runs.run import (
    COUNTER_STEP,
    END,
    OFFSET_MASK,
    OFFSET_STEP,
    RUN_LENGTH_MAX,
    SETTLED,
    SETTLED_CLOCK,
    START,
    Deletion,
    Run,
    by_replica,
    identity,
    offset_of,
)
from crdts.sequences.runs.sequence import RunSequence
from crdts.sequences.runs.store import in_pieces


def load_runs(sequence: RunSequence, plain: Any, decoder: Decoder, check: Callable[[Any], None]) -> None:
    """Fill an empty sequence with what `dump_runs` returned.

    Args:
        sequence: the sequence.
        plain: the decoded form, not checked yet.
        decoder: reads dots, and rejects those that the state's version does not cover.
        check: raises `MalformedOperationError` if a value is not the content of a run.

    Raises:
        MalformedOperationError: `plain` is not the form of a sequence.
    """
    expect(type(plain) is tuple, "runs")
    runs = [_load(item, decoder, check) for item in plain]
    sequence.rebuild(runs)
    _expect_disjoint(sequence, runs)
    # The order of the runs is not compared with the tree. After an early `tidy`, an honest state can differ from it.
    for run, holder in _with_parents(sequence):
        index = (run.parent - holder.start) // holder.step
        expect((holder.clock_at(index), run.parent) < _age(run), "a parent that is older than its child")
        _inherit_origin(run, holder, index)
    if any(run.visible > RUN_LENGTH_MAX for run in runs):
        sequence.rebuild(piece for run in runs for piece in (in_pieces(run) if run.visible else [run]))


def find_origins(sequence: RunSequence) -> None:
    """Set the origins of all runs from their parents. It refuses nothing, because its callers are halfway through."""
    for run, holder in _with_parents(sequence):
        _inherit_origin(run, holder, (run.parent - holder.start) // holder.step)


def _load(plain: Any, decoder: Decoder, check: Callable[[Any], None]) -> Run:
    expect(type(plain) is tuple and len(plain) >= 3, "a run")
    marks, last, content, *rest = plain
    expect(type(marks) is int and 0 <= marks <= MARKS_MAX, "the marks of a run")
    items = iter(rest)
    if marks & DELETED:
        length, content = _number(content, 1, COUNTER_MAX), None
    else:
        check(content)
        length = len(content)
    start, step = _elements(decoder.dot(last), length, items if marks & BY_OFFSETS else None)
    run = Run(start, step, length, content, SETTLED_CLOCK, hangs_right=True, left_origin=SETTLED, right_origin=SETTLED)
    if marks & UNSETTLED:
        run.clock = _number(next(items, None), 1, COUNTER_MAX)
        run.hangs_right = bool(marks & RIGHT)
        _hang(run, START if marks & ON_START else _element(decoder, items))
    else:
        expect(not marks & (RIGHT | ON_START), "nothing to hang on for a settled run")
    run.deletions = tuple(sorted(_deletions(items, length, decoder), key=by_replica))
    expect(bool(run.deletions) == bool(marks & DELETED), "deletions of a deleted run only")
    expect(len({by_replica(deletion) for deletion in run.deletions}) == len(run.deletions), "one deletion a replica")
    return run


def _elements(last: int, length: int, items: Iterator[Any] | None) -> tuple[int, int]:
    """Return the identity of a run's first element and the step from each to the next."""
    if items is not None:
        offset = _number(next(items, None), 0, OFFSET_MASK)
        expect(offset + length <= OFFSET_MASK, "offsets below 2**32")
        return identity(last, offset), OFFSET_STEP
    first = last - (length - 1) * FIRST
    expect(first >= FIRST, "counters from 1 on")
    return identity(first, 0), COUNTER_STEP


def _hang(run: Run, parent: int) -> None:
    expect(run.hangs_right or parent != START, "nothing to the left of the start")
    run.left_origin = parent if run.hangs_right else SETTLED
    run.right_origin = SETTLED if run.hangs_right else parent


def _element(decoder: Decoder, items: Iterator[Any]) -> int:
    return identity(decoder.dot(next(items, None)), _number(next(items, None), 0, OFFSET_MASK))


def _deletions(items: Iterator[Any], length: int, decoder: Decoder) -> Iterator[Deletion]:
    for plain in items:
        highest, growth = decoder.dot(plain), _number(next(items, None), -1, 1) * FIRST
        lowest = highest - abs(growth) * (length - 1)
        expect(lowest >= FIRST and not (growth and length == 1), "deletions with counters from 1 on")
        yield (lowest if growth > 0 else highest), growth


def _number(plain: Any, least: int, most: int) -> int:
    if type(plain) is not int or not least <= plain <= most:  # `expect` would build the message for every number
        raise MalformedOperationError(f"malformed: expected a number from {least} to {most}")
    return plain


def _expect_disjoint(sequence: RunSequence, runs: list[Run]) -> None:
    """Reject runs that have elements in common."""
    by_identity = sorted(runs, key=_directory)
    for run, following in pairwise(by_identity):
        same = run.step == following.step and not (run.start ^ following.start) & INDEX_MASK
        expect(not same or run.end <= following.start, "every element once")
    for run in runs:
        expect(offset_of(run.start) > 0 or sequence.run_of(run.start) is run, "every element once")


def _directory(run: Run) -> tuple[int, int, int]:
    return run.step, run.start & INDEX_MASK, run.start


def _with_parents(sequence: RunSequence) -> Iterator[tuple[Run, Run]]:
    """Yield each run that hangs on the start or on an unsettled element, with its parent's run; the oldest first."""
    for run in sorted((run for run in sequence.runs() if run.clock), key=_age):
        holder = sequence.run_of(run.parent)
        if holder is not None and (holder.clock or holder.start == START):
            yield run, holder


def _inherit_origin(run: Run, holder: Run, index: int) -> None:
    """Set the origin of a run that is not its parent. It is the same as the parent's origin on that side."""
    if run.hangs_right:
        run.right_origin = END if holder.start == START else holder.right_origin
    else:
        run.left_origin = run.right_origin - holder.step if index else holder.left_origin


def _age(run: Run) -> tuple[int, int]:
    return run.clock, run.start
