"""Tries whether the function of `on_replay` clears what the handlers store. Otherwise a replay counts a total twice.

A trial changes no view. Only targets that can be sure of that have one. A trial ends with a whole replay, because
the functions may also keep something outside the view.
"""

import logging
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from copy import deepcopy
from enum import Enum
from functools import partial
from math import isclose
from numbers import Number
from types import ModuleType
from typing import Any, Protocol, runtime_checkable

from calliope.domain.projections.handlers import Handlers
from calliope.domain.reacting.user_calls import finish
from calliope.events.recorded_event import RecordedEvent

Step = Callable[[Any], Awaitable[None] | None]
"""One call of a user's function, which still needs the view."""

_MOST_COPIED = 100_000  # values; a copy holds up the event loop
_ROUNDING = 1e-4
_TIME = re.compile(r"\d{4}-\d\d-\d\d[T ][\d:.+Z-]+")

_logger = logging.getLogger(__name__)


@runtime_checkable
class Triable(Protocol):
    """A target that can try a replay without changing its view."""

    async def uncleared(self, name: str, clearing: Sequence[Step], handling: Sequence[Step], *, thorough: bool) -> str:
        """Name what `handling` changes and `clearing` leaves, without quoting data; empty if there is nothing.

        Only a `thorough` trial may take a time that grows with the view.
        """
        ...


class ReplayTrial:
    """Tries the replays of one projection, until it has warned."""

    def __init__(self, name: str, target: object, handlers: Handlers[Any]) -> None:
        self._name, self._handlers = name, handlers
        self._target = target if isinstance(target, Triable) else None
        self._trials: Counter[str] = Counter()  # by the type of event

    async def after(self, replayed: Mapping[str, Sequence[RecordedEvent[Any]]], skipped: Collection[int]) -> None:
        """Try the replays that were just committed, given by their streams, without the skipped positions."""
        if self._target is None or self._handlers.clear is None or self._handlers.clears_too_little:
            return
        clearing = [partial(self._handlers.clear, stream_id) for stream_id in replayed]
        events = [event for stream in replayed.values() for event in stream if event.position not in skipped]
        handling = [partial(self._handle, event) for event in events]
        self._trials.update(types := {event.type for event in events})
        thorough = any(self._trials[each].bit_count() == 1 for each in types)
        try:
            left = await self._target.uncleared(self._name, clearing, handling, thorough=thorough)
        except Exception as error:  # the replay itself has succeeded
            _logger.debug("projection %r could not try its replay: %s", self._name, type(error).__name__)
            return
        if left:
            self._handlers.clears_too_little = True
            _logger.warning(
                "projection %r has replayed a stream, but its function of on_replay does not clear %s, so events may"
                " count twice there. Clear that too, or leave on_replay out if several streams change one value, such"
                " as a total. Then rebuild the view",
                self._name,
                left,
            )

    def _handle(self, event: RecordedEvent[Any], view: Any) -> Awaitable[None] | None:
        """Handle a copy of an event: the real view may have kept one of its lists."""
        return self._handlers.call(event.with_data(deepcopy(event.data)), view)


class Contents:
    """The values in a view or in some rows, in any order. Zeros, empty containers and times do not count.

    Attributes:
        values: how often each value occurs under each key or attribute.
        resources: the parts that are no data, such as locks and connections, by their `id`.

    Raises:
        OverflowError: there are more than `most` values.
    """

    def __init__(self, whole: object, most: int | None = None) -> None:
        self.resources: dict[int, object] = {}
        self.values: Counter[tuple[object, Any]] = Counter()
        seen: set[int] = set()
        pending: list[tuple[object, Any]] = [(None, whole)]
        for key, value in pending:
            if isinstance(value, str | bytes | Number | Enum):
                self.values[key, value] += _counts(value)
            elif value is not whole and _is_resource(value):
                self.resources[id(value)] = value
            elif id(value) not in seen:
                seen.add(id(value))
                pending += _parts(key, value)
                if most is not None and len(pending) > most:
                    raise OverflowError

    def differs_from(self, other: "Contents") -> bool:
        """Return whether the values differ by more than the rounding of floats."""
        own = [value for _, value in (self.values - other.values).elements()]
        others = [value for _, value in (other.values - self.values).elements()]
        if len(own) != len(others) or not all(isinstance(each, float) for each in own + others):
            return True
        return not all(map(partial(isclose, rel_tol=1e-6, abs_tol=_ROUNDING), sorted(own), sorted(others)))


def copy_of(view: Any) -> Any:
    """Return a copy of a view in memory, with the same resources. Raise `OverflowError` if it is too large."""
    return deepcopy(view, Contents(view, _MOST_COPIED).resources)


async def leaves_something(view: object, clearing: Sequence[Step], handling: Sequence[Step]) -> bool:
    """Replay twice in a view in memory, and return whether the second clearing leaves other values than the first."""
    left = []
    for _ in range(2):
        for step in clearing:
            await finish(step(view))
        left.append(Contents(view))
        for step in handling:
            await finish(step(view))
    return left[0].differs_from(left[1])


def _counts(value: object) -> bool:
    if isinstance(value, float):
        return abs(value) > _ROUNDING
    return bool(value) and not (isinstance(value, str) and _TIME.fullmatch(value))


def _is_resource(value: object) -> bool:
    is_managed = any(hasattr(type(value), name) for name in ("__del__", "__enter__", "__aenter__"))
    return is_managed or isinstance(value, type | ModuleType | logging.Logger)


def _parts(key: object, value: object) -> Iterable[tuple[object, Any]]:
    if isinstance(value, Mapping):
        return value.items()
    if isinstance(value, Collection) and not getattr(value, "__dict__", None):
        return ((key, each) for each in value)
    slots = [name for kind in type(value).__mro__ for name in vars(kind).get("__slots__", ()) if name[:2] != "__"]
    return [*getattr(value, "__dict__", {}).items(), *((name, getattr(value, name, None)) for name in slots)]
