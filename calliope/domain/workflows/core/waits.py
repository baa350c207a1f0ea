"""Decides which open call ends next without a step's work: by a cancellation, a signal or the time."""

from collections.abc import Iterable, Iterator

from calliope.domain.workflows.core.calls import Call, can_cancel
from calliope.domain.workflows.core.history import History
from calliope.domain.workflows.events import OutcomeKind, Resolved, Signalled
from calliope.domain.workflows.values.stored import has_class_of


def next_outcome(calls: Iterable[Call], history: History, now: int) -> Resolved | None:
    """Return the next outcome for one of some calls, or None if all must wait.

    The earliest time wins, so that a worker that was down decides as one that was running.
    """
    if "cancel" in history.requests:
        calls = list(calls)
        if (cancelled := next(filter(can_cancel, calls), None)) is not None:
            return _resolved(cancelled, "cancelled", now)
    if (first := min(_ends(calls, history, now), key=lambda each: each[0], default=None)) is None:
        return None
    _, call, signal_id = first
    return _resolved(call, "timeout" if signal_id is None else "value", now, signal_id)


def due_of(call: Call, history: History) -> int | None:
    """Return when a wait ends, or when work begins; 0: at once; None: not by itself."""
    if call.work is None:
        return call.due
    return 0 if (failure := history.failures.get(call.id)) is None else failure.retry_at


def _ends(calls: Iterable[Call], history: History, now: int) -> Iterator[tuple[int, Call, str | None]]:
    """Yield the times at which calls have ended, each with the id of its signal."""
    for call in calls:
        if call.work is None:
            if (found := _signal_for(call, history)) is not None:
                yield found[1].at, call, found[0]
            if call.due is not None and call.due <= now:
                yield call.due, call, None


def _signal_for(call: Call, history: History) -> tuple[str, Signalled] | None:
    if call.child is not None:
        return history.end_of(call.child)
    if (kind := call.signal_type) is not None:
        return history.oldest_signal([each for each in history.unread_types if has_class_of(kind, each)])
    return None


def _resolved(call: Call, kind: OutcomeKind, now: int, signal_id: str | None = None) -> Resolved:
    return Resolved(call.id, call.name, call.number, kind, None, now, signal_id)
