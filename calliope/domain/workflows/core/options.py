"""Checks the options of a function's calls. Each check raises `TypeError`.

The errors name no value, unlike the library's others: they are stored in clear, and a value may be personal.
"""

from collections.abc import Callable
from typing import Any

from calliope.domain.workflows.values.persons import checked_person
from calliope.flow import Backoff
from calliope.flow.arguments import check_count, check_seconds
from calliope.limits import EVENT_ID_BYTES_MAX, STREAM_ID_BYTES_MAX, TYPE_NAME_BYTES_MAX, checked_id, checked_text

CHILD_ID_BYTES_MAX = EVENT_ID_BYTES_MAX - len("child ")
"""The size of a child's own id. It is a part of the id of the event that tells the parent of its end."""

_SURELY_SHORT = TYPE_NAME_BYTES_MAX // 4  # characters

_EXPECTED = {
    "name": f"a text of 1 to {TYPE_NAME_BYTES_MAX} bytes",
    "attempts": "an int of at least 1",
    "timeout_seconds": "a number above 0",
    "id": f"a UUID, or a text of 1 to {CHILD_ID_BYTES_MAX} bytes",
    "person": f"an int, a UUID, or a text of 1 to {STREAM_ID_BYTES_MAX} bytes",
}


def check_name(name: str) -> None:
    """Check the name of a step or a patch."""
    _checked(checked_text, "name", name, TYPE_NAME_BYTES_MAX)


def check_step_options(name: str, attempts: int | None, backoff: object, timeout_seconds: float | None) -> None:
    """Check the options of `WorkflowRun.step`."""
    if type(name) is not str or not name.isidentifier() or len(name) > _SURELY_SHORT:  # the usual name needs no check
        check_name(name)
    if attempts is not None:
        _checked(check_count, "attempts", attempts)
    if timeout_seconds is not None:
        _checked(check_seconds, "timeout_seconds", timeout_seconds)
    if backoff is not None and not isinstance(backoff, Backoff):
        raise TypeError(f"backoff must be a Backoff, not a {type(backoff).__qualname__}")


def checked_child_options(child_id: object, person: object) -> tuple[str | None, str | None]:
    """Return the id and the person of a child as texts."""
    chosen = None if child_id is None else _checked(checked_id, "id", child_id, CHILD_ID_BYTES_MAX)
    return chosen, _checked(lambda _, given: checked_person(given), "person", person)


def _checked[T](check: Callable[..., T], option: str, value: Any, *limits: int) -> T:
    try:
        return check(option, value, *limits)
    except TypeError, ValueError:
        raise TypeError(f"{option} must be {_EXPECTED[option]}, but this {type(value).__qualname__} is not") from None
