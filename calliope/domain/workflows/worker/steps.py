"""Does the work of one call: an attempt of a step, or the start of a child."""

import logging
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, Literal

from calliope.domain.reacting.grace import with_grace
from calliope.domain.reacting.parked import in_words, traceback_of
from calliope.domain.reacting.user_calls import finish
from calliope.domain.unshared import unshared
from calliope.domain.workflows.core.calls import Call, ChildStart, Step
from calliope.domain.workflows.core.history import Summary
from calliope.domain.workflows.core.replay import Erased, LostKeyError
from calliope.domain.workflows.core.retries import Answer, Failure
from calliope.domain.workflows.errors import WorkflowCancelled, WorkflowCodeError
from calliope.domain.workflows.storage.keys import Keys
from calliope.domain.workflows.storage.writing import new_start
from calliope.domain.workflows.values.rejections import stored_rejection
from calliope.domain.workflows.values.stored import packed, stored
from calliope.domain.workflows.worker.parts import Shift
from calliope.runtime.tracing import span
from calliope.runtime.waking import first_of

_step_id = ContextVar[str]("step_id")

_logger = logging.getLogger("calliope.domain.workflows")


def current_step_id() -> str:
    """Return an idempotency key for the running step, as 32 hexadecimal digits.

    Each attempt of the step has the same key, on every worker. Each other call has another one, even with equal
    arguments. Pass it to a payment provider, or as the `command_id` or `event_id` of a write.

    Raises:
        RuntimeError: the caller is no step of a workflow.
    """
    if (step_id := _step_id.get(None)) is None:
        raise RuntimeError("current_step_id works only in a step of a workflow")
    return step_id


async def work_for(call: Call, workflow_id: str, summary: Summary, shift: Shift) -> Answer | Failure | None:
    """Do the work of a workflow's call, and return how it has ended. None: it has not begun."""
    await shift.parts.admit()
    if isinstance(call.work, ChildStart):
        return await shift.outages.through(partial(_start_child, call.work, workflow_id, summary, shift))
    assert call.work is not None
    async with shift.permits:
        return None if shift.stop.requested else await _Attempt(call, call.work, workflow_id, summary, shift).end()


async def _start_child(child: ChildStart, parent: str, summary: Summary, shift: Shift) -> Answer | None:
    parts = shift.parts
    await (keys := Keys(parts.streams.journal, summary.start.key_id)).fetch()
    try:
        start = new_start(child.function, child.arguments, keys, parts.wall_clock(), parent)
    except Erased, LostKeyError:  # the next plan meets the same error
        return None
    if not child.is_cancelled:
        await shift.start(child.id, start, summary.is_replicated)
    elif not await parts.streams.start(child.id, start, is_replicated=summary.is_replicated, is_cancelled=True):
        await parts.streams.cancel(child.id)
    return Answer("value", None)


class _Attempt:
    """One attempt of a step."""

    def __init__(self, call: Call, step: Step, workflow_id: str, summary: Summary, shift: Shift) -> None:
        self._call, self._step, self._id, self._parts = call, step, workflow_id, shift.parts
        self._is_encrypted = summary.start.key_id is not None
        self._results: list[Any] = []
        self._error: Exception | None = None

    async def end(self) -> Answer | Failure:
        parts, name = self._parts, self._call.name
        with suppress(Exception), span("step", workflows=parts.streams.name, workflow_id=self._id, step=name):
            await self._run()
        error, seconds = self._error, self._step.timeout_seconds
        if error is None and not self._results:
            return self._failure("error", TimeoutError(f"the attempt took longer than timeout_seconds ({seconds:g})"))
        if error is not None and not isinstance(error, parts.functions.rejections.classes):
            return self._failure("outage" if parts.is_outage(error) else "error", error)
        try:
            if error is not None:
                return Answer("rejected", packed(stored_rejection(error)))
            return Answer("value", packed(stored(self._results[0], self._step.result_type)))
        except Exception as unstorable:
            return self._failure("unstorable", unstorable)

    async def _run(self) -> None:
        attempt = partial(with_grace, f"step {self._call.name}", lambda: finish(self._called()))
        try:
            if self._step.timeout_seconds is None:
                await attempt()
            else:
                await first_of(attempt, partial(self._parts.clock.sleep, self._step.timeout_seconds))
        except Exception as error:
            self._error = error
        if self._error is not None:  # the span records it, and must not get personal data
            raise self._parts.hide(self._error)

    async def _called(self) -> None:
        step, token = self._step, _step_id.set(self._call.id)
        try:
            arguments = step.arguments if self._call.is_loose else unshared(step.arguments)
            self._results.append(await step.function(*arguments))
        except WorkflowCancelled as error:  # it would end the worker
            raise RuntimeError("a step cannot raise WorkflowCancelled; raise a Rejection") from error
        finally:
            _step_id.reset(token)

    def _failure(self, kind: Literal["error", "outage", "unstorable"], error: Exception) -> Failure:
        shown = error if isinstance(error, WorkflowCodeError) else self._parts.hide(error)
        title = f"step {self._call.name}"
        if kind == "unstorable":
            title += " has returned what its declared result cannot store"
        _logger.warning("workflow %r: %s: %s", self._id, title, in_words(shown))
        text = f"{title}: {in_words(error if self._is_encrypted else shown)}"
        return Failure(kind, f"{title}: {in_words(shown)}", traceback_of(shown), text)
