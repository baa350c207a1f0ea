"""`Functions`: the workflows that a program knows, and the rules for their steps."""

import inspect
from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from calliope.domain.workflows.errors import WorkflowCodeError, WorkflowFailedError
from calliope.domain.workflows.safeguards.unstable_calls import check_calls
from calliope.domain.workflows.values.rejections import Rejections
from calliope.domain.workflows.values.signatures import Signature
from calliope.domain.workflows.values.stored import value_of
from calliope.limits import TYPE_NAME_BYTES_MAX, checked_text

type AsyncFunction = Callable[..., Coroutine[Any, Any, Any]]


class Functions:
    """Knows the functions of workflows by their stored names.

    Attributes:
        by_name: the functions.
        signatures: their types.
        rejections: the exceptions that count as answers.

    Raises:
        TypeError, ValueError: a name is invalid, or a function cannot be a workflow.
    """

    def __init__(self, functions: Mapping[str, AsyncFunction], rejections: Rejections) -> None:
        if not isinstance(functions, Mapping):
            raise TypeError(f'functions must be a mapping such as {{"order": order}}, not {functions!r:.200}')
        self.by_name, self.rejections = dict(functions), rejections
        self.signatures: dict[str, Signature] = {}
        self._names: dict[AsyncFunction, str] = {}
        self._replayed: set[str] = set()
        for name, function in functions.items():
            checked_text("the name of a function", name, TYPE_NAME_BYTES_MAX)
            if not inspect.iscoroutinefunction(function):
                raise TypeError(f"the workflow {name!r} must be an async function, not {function!r:.200}")
            self.signatures[name] = Signature(function)
            self._names.setdefault(function, name)
            self._replayed |= check_calls(function)

    def name_of(self, function: AsyncFunction | str) -> str:
        """Return the name under which a function is started: the first that it has. Else raise `TypeError`."""
        if isinstance(function, str):
            return checked_text("the name of a function", function, TYPE_NAME_BYTES_MAX)
        if function not in self._names:
            raise TypeError(f"{function!r:.200} is not among the functions that Workflows(…) has got")
        return self._names[function]

    def why_no_step(self, function: Any) -> str | None:
        """Return why something cannot be a step; None if it can."""
        title = getattr(function, "__qualname__", None) or getattr(function, "__name__", "<lambda>")
        outer, inside, name = title.rpartition(".<locals>.")
        if name == "<lambda>" or (inside and not self._replayed.isdisjoint(_enclosing(outer))):
            # A replay would neither compare the variables that it reads, nor repeat what it writes to them.
            return (
                "a step must be a named function or a method, defined outside the workflow. Pass it arguments, as in"
                " run.step(charge, basket)"
            )
        if not inspect.iscoroutinefunction(function) and not inspect.iscoroutinefunction(inspect.unwrap(function)):
            return f"the step {name} must be an async function. For one that blocks, use run.step(in_thread({name}))"
        return None

    def result_of(self, workflow_id: str, function: str, end: list[Any] | None) -> Any:
        """Return the result in the unpacked `data` of an end, or raise its rejection or `WorkflowFailedError`.

        Raises:
            WorkflowCodeError: this code cannot read them.
        """
        state, detail = end or ["skipped", ""]
        if state == "succeeded":
            try:
                return value_of(detail, self.signatures[function].result if function in self.signatures else None)
            except ValueError:  # its text may show the value
                raise WorkflowCodeError(f"the stored result of {function!r} does not fit its declared type") from None
        if isinstance(detail, list):
            raise self.rejections.rebuilt(detail)
        raise WorkflowFailedError(
            f"workflow {workflow_id!r} has failed: {detail}" if detail else f"workflow {workflow_id!r} was {state}"
        )


def _enclosing(qualified_name: str) -> list[str]:
    """Return the qualified name of a function, and those of the functions around it."""
    parts = qualified_name.split(".<locals>.")
    return [".<locals>.".join(parts[: count + 1]) for count in range(len(parts))]
