"""What a test gives to the check, and what its invariant gets back."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

from replication.core.settings import Settings
from replication.testing.application.arguments import Examples
from replication.testing.application.machine import OpenApp


@dataclass(frozen=True)
class Call:
    """A call of an action that was not refused.

    Attributes:
        node: the id of the replica on which it ran.
        action: the name of the function.
        arguments: its drawn arguments.
        result: what it returned.
        is_interrupted: whether the node crashed during the call, which may have done all, some or none of its work.
    """

    node: str
    action: str
    arguments: dict[str, Any]
    result: Any = None
    is_interrupted: bool = False


@dataclass(frozen=True)
class Subject:
    """The arguments of `check_application` that all stories share, and what the check has learnt from earlier ones.

    Attributes:
        patience_seconds: for how long the workers must commit nothing, before a story ends.
        writes_endlessly: whether a story has shown that the nodes never stop writing.
    """

    open_app: OpenApp
    examples: Examples
    invariant: Callable[[Any, list[Call]], Awaitable[object]] | None
    prepare: Callable[[Any], Awaitable[object]] | None
    names: Sequence[str]
    refusals: tuple[type[Exception], ...]
    idle_seconds: float
    skew_seconds: float
    settings: Settings
    is_strict: bool
    patience_seconds: float = 0
    writes_endlessly: bool = False
    local: Sequence[str] = ()
