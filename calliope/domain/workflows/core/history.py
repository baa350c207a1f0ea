"""`Summary` and `History` fold the stream of a workflow."""

from collections import OrderedDict, deque
from dataclasses import replace
from itertools import count

from calliope.domain.workflows.events import (
    AttemptFailed,
    Claimed,
    Ended,
    Released,
    Request,
    Requested,
    Resolved,
    Signalled,
    Started,
    WorkflowEvent,
    WorkflowParked,
)


class Summary:
    """Where a workflow stands. It needs only the start, and the events from the last `Leaving` on.

    Attributes:
        start: the start that counts.
        is_replicated: whether its stream is.
        version: the sequence number of the last event that was read. The reader sets it.
        owner: the worker that runs it.
        rest: how its last owner has left it, unless it has a new one.
        end: how it has ended.
        has_news: whether something has happened since its last owner has left it.
        unread: how many signals it has not received.
        error: the last error that still matters; otherwise empty.
    """

    __slots__ = ("end", "error", "has_news", "is_replicated", "owner", "rest", "start", "unread", "version")

    def __init__(self, start: Started, version: int = 1, *, is_replicated: bool = False) -> None:
        self.start, self.version, self.is_replicated = start, version, is_replicated
        self.owner = start.worker
        self.rest: Released | WorkflowParked | None = None
        self.end: Ended | None = None
        self.has_news = True
        self.unread = 0
        self.error = ""

    @property
    def parked(self) -> WorkflowParked | None:
        """Why it is parked, unless a worker is about to try it again."""
        return self.rest if isinstance(self.rest, WorkflowParked) and not self.has_news else None

    def apply(self, event: WorkflowEvent, event_id: str = "") -> None:
        """Apply the next event. A signal can arrive after the end."""
        if self.end is None:
            self._apply(event, event_id)

    def _apply(self, event: WorkflowEvent, event_id: str) -> None:
        match event:
            case Resolved():
                self.unread -= event.signal is not None and event.name == "receive"
                self.error = ""
            case Signalled() | Requested():
                self.has_news = True
                self.unread += isinstance(event, Signalled) and event.child is None
            case Claimed():
                self.owner, self.rest = event.worker, None
            case AttemptFailed():
                self.error = event.error
            case Released() | WorkflowParked() | Ended():
                self.owner, self.has_news, self.unread, self.error = None, False, event.unread, event.error
                self.rest, self.end = (None, event) if isinstance(event, Ended) else (event, None)


class History(Summary):
    """All that a worker needs to continue a workflow.

    Attributes:
        outcomes: those that the function has not got yet. That of a signal has the signal's data.
        failures: the last failed attempt of each step without an outcome.
        requests: what was asked for.
        losses: how often an owner was lost since a step last returned.
        was_claimed: whether it ever had an owner, so that a step may have begun.
        signal_ids: the event ids of all its signals.
    """

    def __init__(self, start: Started, version: int = 1, *, is_replicated: bool = False) -> None:
        super().__init__(start, version, is_replicated=is_replicated)
        self.outcomes = deque[Resolved]()
        self.failures: dict[str, AttemptFailed] = {}
        self.requests: set[Request] = set()
        self.losses = 0
        self.was_claimed = start.worker is not None
        self.signal_ids: set[str] = set()
        self._arrivals = count()
        self._waiting: dict[str, Signalled] = {}  # by event id
        self._queues: dict[str, OrderedDict[str, int]] = {}  # by type: the event ids, with their places in the order
        self._ends_of_children: dict[str, str] = {}

    @property
    def unread_types(self) -> list[str]:
        """The stored type names of the signals that it has not received."""
        return list(self._queues)

    def oldest_signal(self, types: list[str]) -> tuple[str, Signalled] | None:
        """Return the first signal of some of the `unread_types`, with its event id."""
        firsts = [next(iter(self._queues[each].items())) for each in types]
        return self._found(min(firsts, key=lambda first: first[1])[0] if firsts else None)

    def end_of(self, child: str) -> tuple[str, Signalled] | None:
        """Return the signal that tells of the end of a child, with its event id."""
        return self._found(self._ends_of_children.get(child))

    def _found(self, event_id: str | None) -> tuple[str, Signalled] | None:
        return None if event_id is None else (event_id, self._waiting[event_id])

    def _apply(self, event: WorkflowEvent, event_id: str) -> None:
        match event:
            case Resolved():
                self.outcomes.append(replace(event, data=self._take(event.signal).data) if event.signal else event)
                self.failures.pop(event.call, None)
                self.losses = 0
            case AttemptFailed():
                self.failures[event.call], self.losses = event, 0
            case Signalled():
                if event_id in self.signal_ids:  # two sites have stored it
                    return
                self._queue(event, event_id)
            case Requested():
                self.requests.add(event.what)
                if event.what == "retry":
                    self.failures, self.losses = {}, 0
            case Claimed():
                self.losses += self.owner not in (None, event.worker)
                self.was_claimed = True
        super()._apply(event, event_id)

    def _queue(self, signal: Signalled, event_id: str) -> None:
        self.signal_ids.add(event_id)
        self._waiting[event_id] = signal
        if signal.child is not None:
            self._ends_of_children[signal.child] = event_id
        else:
            self._queues.setdefault(signal.type, OrderedDict())[event_id] = next(self._arrivals)

    def _take(self, event_id: str) -> Signalled:
        signal = self._waiting.pop(event_id)
        if signal.child is not None:
            del self._ends_of_children[signal.child]
        else:
            del self._queues[signal.type][event_id]
            if not self._queues[signal.type]:
                del self._queues[signal.type]
        return signal
