"""The results of a repository: a loaded aggregate, and the outcome of a command."""

from dataclasses import dataclass
from typing import Any, cast

from calliope.domain.states.lending import Loan


class _CopiedWhenRead:
    """Turns the `Loan` in a result into a state when the first reader asks for it."""

    def __get__(self, result: Any, result_class: Any = None) -> Any:
        if result is None:
            return self
        if (loan := vars(result).get("_lent")) is not None:
            vars(result).setdefault("state", loan.copy())  # another thread may have been faster
            vars(result).pop("_lent", None)
        return vars(result)["state"]

    def __set__(self, result: Any, state: object) -> None:
        vars(result)["_lent" if isinstance(state, Loan) else "state"] = state


def _attributes_of(result: Any) -> dict[str, Any]:
    """Return what `pickle` and `copy` take of a result: its state, never the loan."""
    state = result.state
    return {**vars(result), "state": state}


def when_read[State](loan: Loan[State]) -> State:
    """Return a loan as the `state` argument of a result."""
    return cast(State, loan)


def _with_own_state[Result](result_class: type[Result]) -> type[Result]:
    result_class.state = _CopiedWhenRead()  # type: ignore[attr-defined] # the dataclass has the field
    result_class.__getstate__ = _attributes_of  # type: ignore[method-assign,assignment]
    return result_class


@_with_own_state
@dataclass(frozen=True)
class Loaded[State]:
    """An aggregate with all events in the journal, or with those up to an earlier moment.

    Attributes:
        state: its state. If it is mutable, this is a copy.
        version: the sequence number of its last event; 0 if there is none.
    """

    state: State
    version: int


@_with_own_state
@dataclass(frozen=True)
class Executed[State, Event]:
    """The outcome of a command.

    Attributes:
        events: the events that the command caused; there may be none.
        state: the aggregate's state at `version`. If it is mutable, this is a copy.
        version: the sequence number of the last of these events. For a duplicate, or if there are none, that of the
            aggregate's last event.
        position: the position of the last of these events in the journal: a reader that has reached it has seen them.
            If there are none, the position of the aggregate's last event; 0 if it has none.
        duplicate: whether the command was already executed earlier. Then `events` are those of the first execution.
    """

    events: tuple[Event, ...]
    state: State
    version: int
    position: int
    duplicate: bool = False
