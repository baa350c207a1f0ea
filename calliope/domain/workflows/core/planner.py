"""`Planner`: decides what a worker stores for one workflow, and which steps it begins.

The shell repeats: ask for a `Plan`, store its events in one commit, call `stored`, and only then begin its work. So an
outcome shares its commit with the wait or the end that follows it. If the commit conflicts with a signal, the shell
applies that to the history and asks again. The outcomes of the failed plan stay decided, because the function has got
them; only its last event is decided anew.
"""

from collections import deque
from dataclasses import dataclass, field

from calliope.domain.reacting.parked import in_words, storable, traceback_of
from calliope.domain.workflows.core.calls import Call
from calliope.domain.workflows.core.replay import Cipher, Erased, LostKeyError, Replay
from calliope.domain.workflows.core.retries import Answer, Failure, Retries
from calliope.domain.workflows.core.waits import due_of, next_outcome
from calliope.domain.workflows.errors import WorkflowCodeError
from calliope.domain.workflows.events import Claimed, Ended, Leaving, Released, WorkerEvent, WorkflowParked
from calliope.personal.redaction import Hide

LOSSES_MAX = 10
"""After so many lost owners without a returned step, a workflow is parked: its step may be what kills them."""

COMMIT_OUTCOMES_MAX = 64
"""The outcomes in one commit. So many of the largest values fit into one request."""

REPLAY_OUTCOMES_MAX = 256
"""How many outcomes are replayed before other tasks may run. A worker whose event loop is blocked counts as lost."""

_REASON_CHARACTERS = 1_000  # it shares its event with a rejection of any size


@dataclass(slots=True)
class Plan:
    """What the shell does next, in this order.

    Attributes:
        events: to store in one commit, at the version of the history.
        leaving: how the worker gives the workflow up; None if it stays. Unless it is stored already, it ends `events`.
            If it is the end of a child, the parent must be told BEFORE the commit.
        interrupted: the ids of the calls whose work must be cancelled.
        begun: the calls whose work begins. Each must be reported to `finished`.
        wake_at: when to ask again, even if nothing happens.
        has_more: whether to ask again at once.
        is_sole: whether the function waits for nothing but the one call of `begun`. No news can matter until it ends.
    """

    events: list[WorkerEvent] = field(default_factory=list)
    leaving: Leaving | None = None
    interrupted: set[str] = field(default_factory=set)
    begun: list[Call] = field(default_factory=list)
    wake_at: int | None = None
    has_more: bool = False
    is_sole: bool = False


class Planner:
    """Plans for one workflow at one worker.

    Args:
        replay: its function and its history.
        cipher: encrypts its values.
        worker: the id of the worker.
        retries: the defaults for steps.
        hide: returns what may be stored of an error.

    Attributes:
        has_failed: whether this worker's code or keys cannot continue the workflow.
    """

    def __init__(self, replay: Replay, cipher: Cipher, worker: str, retries: Retries, hide: Hide) -> None:
        self.has_failed = False
        self._replay, self._history, self._cipher = replay, replay.history, cipher
        self._worker, self._retries, self._hide = worker, retries, hide
        self._running: set[str] = set()
        self._finished = deque[tuple[Call, Answer | Failure | None]]()
        self._unwritten: list[WorkerEvent] = []  # the history has them already
        self._has_claim = self._has_replayed = False

    def begin(self, *, has_claim: bool) -> None:
        """Begin after the history was read. Only an acknowledged write is a claim: `replicas` may lack any other."""
        self._has_claim, self._has_replayed = has_claim, False

    def finished(self, call: Call, end: Answer | Failure | None) -> None:
        """Note the end of a call's work; None if it was interrupted, or has not begun because the worker stops."""
        self._finished.append((call, end))

    def plan(self, now: int, *, is_stopping: bool = False) -> Plan:
        """Give the function all outcomes that are ready, and return what to do."""
        try:
            if "skip" in self._history.requests:
                return self._leave(Ended("failed", None, self._history.unread, "it was skipped"))
            self._cipher.sealed(b"")  # a step must not begin after an erasure, even if no outcome is new
            if not self._replay.catch_up(REPLAY_OUTCOMES_MAX):
                return Plan(has_more=True)
            if not self._has_replayed:
                self._take_up()
            has_more = self._resolve(now)
            return self._next(now, is_stopping=is_stopping, has_more=has_more)
        except Erased:
            return self._leave(Ended("erased", None, self._history.unread))
        except LostKeyError as error:
            return self._leave(self._parked_by(error))

    def stored(self, plan: Plan) -> None:
        """Note that the events of a plan are durable."""
        if plan.events:
            # The history has all other events. A repeated claim changes nothing.
            self._history.apply(plan.leaving or Claimed(self._worker))
            self._history.version += len(plan.events)
            self._unwritten, self._has_claim = [], plan.leaving is None
        for call in plan.begun:
            self._running.add(call.id)
            call.may_have_begun = True

    def _take_up(self) -> None:
        history, self._has_replayed = self._history, True
        for call in self._replay.open.values():
            is_pausing = call.id in history.failures and history.owner is None
            call.may_have_begun = call.work is not None and history.was_claimed and not is_pausing
        if history.owner not in (None, self._worker):  # it counts as a loss, even if the workflow is parked next
            self._add(Claimed(self._worker))

    def _add(self, event: WorkerEvent) -> None:
        self._unwritten.append(event)
        self._history.apply(event)

    def _resolve(self, now: int) -> bool:
        """Decide the outcomes that are ready. Return whether there may be more than one commit takes."""
        replay, history = self._replay, self._history
        while len(self._unwritten) < COMMIT_OUTCOMES_MAX:
            if self._finished:
                call, end = self._finished[0]
                # After an error of the function the outcome is still stored, because it was paid for.
                if end is not None and call.id in replay.open:
                    self._add(self._retries.event_for(call, end, history.failures.get(call.id), self._cipher, now))
                    call.may_have_begun = False
                self._running.remove(self._finished.popleft()[0].id)
            elif replay.error is None and (outcome := next_outcome(replay.open.values(), history, now)):
                self._add(outcome)
            else:
                return False
            replay.catch_up(1)
        return True

    def _next(self, now: int, *, is_stopping: bool, has_more: bool) -> Plan:
        replay, history = self._replay, self._history
        idle = [(each, due_of(each, history)) for each in replay.open.values() if each.id not in self._running]
        dues = [due for _, due in idle if due is not None]
        interrupted = self._running - replay.open.keys()
        # Nothing begins until the losers of a race have ended: a compensation must not overtake what it undoes.
        may_begin = not (is_stopping or interrupted or replay.error or history.losses >= LOSSES_MAX)
        begun = [call for call, due in idle if may_begin and call.work and due is not None and due <= now]
        if has_more and is_stopping and not self._running:
            return self._leave(Released(0, history.unread))
        if not (begun or self._running or has_more):
            return self._leave(self._leaving(min(dues, default=None)))
        wake_at = min([due for due in dues if due > now], default=None)
        is_sole = len(begun) == len(replay.open) == 1
        return Plan(self._with_claim(), None, interrupted, begun, wake_at, has_more, is_sole)

    def _leaving(self, due: int | None) -> Leaving:
        replay, history = self._replay, self._history
        if (error := replay.error) is not None:
            return self._parked_by(error)
        if (end := replay.end) is not None:
            reason = "" if end.error is None else storable(in_words(self._hide(end.error)), _REASON_CHARACTERS)
            return Ended(end.state, self._cipher.sealed(end.data), history.unread, reason)
        if history.losses >= LOSSES_MAX:
            reason = f"its worker was lost {LOSSES_MAX} times during one step, which may be the cause. Retry it"
            return WorkflowParked(None, history.unread, reason, attempts=LOSSES_MAX)
        failures = [each for each in history.failures.values() if each.call in replay.open]
        if (last := next((each for each in failures if each.retry_at is None), None)) is not None:
            return WorkflowParked(due, history.unread, last.error, last.traceback, last.tries)
        return Released(due, history.unread, failures[0].error if failures else "")

    def _parked_by(self, error: BaseException) -> WorkflowParked:
        self.has_failed = True
        if isinstance(error, Exception) and not isinstance(error, WorkflowCodeError):
            error = self._hide(error)
        return WorkflowParked(None, self._history.unread, in_words(error), traceback_of(error), worker=self._worker)

    def _leave(self, leaving: Leaving) -> Plan:
        history = self._history
        tells_parent = isinstance(leaving, Ended) and history.start.parent is not None
        if tells_parent and (self._unwritten or not self._has_claim):  # the parent may hear only of a certain end
            return Plan(self._with_claim(), has_more=True)
        is_stored = not (self._unwritten or history.has_news) and _is_same(leaving, history.rest)
        return Plan([] if is_stored else [*self._unwritten, leaving], leaving)

    def _with_claim(self) -> list[WorkerEvent]:
        claim = Claimed(self._worker)
        return list(self._unwritten) if self._has_claim or claim in self._unwritten[:1] else [claim, *self._unwritten]


def _is_same(leaving: Leaving, rest: Released | WorkflowParked | None) -> bool:
    """Return whether a workflow was left so already, perhaps by another worker."""
    if rest is None or isinstance(leaving, Ended):
        return False
    return (type(leaving), leaving.due, leaving.error) == (type(rest), rest.due, rest.error)
