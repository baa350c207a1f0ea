"""Clear a sequence: delete all elements that an operation has seen, or forget them completely."""

from collections.abc import Callable, Iterable

from crdts.sequences.runs.run import Run, dot_of
from crdts.sequences.runs.sequence import RunSequence, hang_on_start
from crdts.sequences.runs.settling import cut, is_gone, joined


def delete_seen(sequence: RunSequence, saw: Callable[[int], bool], dot: int) -> None:
    """Delete every element that an operation has seen and that was visible to it.

    Args:
        sequence: the sequence to change.
        saw: returns whether the operation has seen a packed dot.
        dot: the packed dot of the operation.
    """
    pieces = [piece for run in sequence.runs() for piece in cut(run, saw)]
    for piece in pieces:
        if saw(dot_of(piece.start)) and not is_gone(piece, saw):
            piece.delete((dot, 0))
    sequence.rebuild(joined(pieces))


def reset(sequence: RunSequence, saw: Callable[[int], bool]) -> None:
    """Forget all elements that a reset has seen, deleted ones included.

    Args:
        sequence: the sequence to change.
        saw: returns whether the reset has seen a packed dot.
    """
    parts = ((run, run.count_leading(saw)) for run in sequence.runs())
    keep_only(sequence, [run.part(seen, run.length) for run, seen in parts if seen < run.length])


def keep_only(sequence: RunSequence, survivors: Iterable[Run]) -> None:
    """Replace the content by these runs. A run whose parent is forgotten then hangs on the start of the document.

    Args:
        sequence: the sequence to change.
        survivors: runs that belong to no document, in the order of this one.
    """
    kept = list(survivors)
    sequence.rebuild(run for run in kept if not run.clock)
    integrate_all(sequence, (run for run in kept if run.clock))


def move_to_start(
    sequence: RunSequence, orphans: Iterable[Run], follows: Callable[[Run, Run], bool], rehung: Iterable[Run] = ()
) -> None:
    """Hang runs of the sequence on the start of the document, with their subtrees.

    Integrating a run puts it before all settled runs, and before runs whose parent `settle` has forgotten. So an orphan
    that belongs after one of them stays in its place, as all other runs do.

    Args:
        sequence: the sequence to change.
        orphans: the runs whose parents are forgotten.
        follows: returns whether an orphan stays after a settled run that is before it now.
        rehung: other runs, which were given a new parent. They move to it with their subtrees.
    """
    moving, settled = set(orphans), None
    for run in sequence.runs():
        if run in moving:
            hang_on_start(run)
            if settled is not None and follows(run, settled):
                moving.remove(run)
        elif settled is None and (not run.clock or sequence.run_of(run.parent) is None):
            settled = run
    moving.update(rehung)
    for run in sorted(sequence.runs(), key=_age):
        if run.clock and sequence.run_of(run.parent) in moving:
            moving.add(run)
    sequence.rebuild([run for run in sequence.runs() if run not in moving])
    integrate_all(sequence, [run.part(0, run.length) for run in moving])


def integrate_all(sequence: RunSequence, runs: Iterable[Run]) -> None:
    """Integrate runs from the oldest to the newest, so that parents come before their children."""
    for run in sorted(runs, key=_age):
        sequence.integrate(run)


def _age(run: Run) -> tuple[int, int]:
    return run.clock, run.start
