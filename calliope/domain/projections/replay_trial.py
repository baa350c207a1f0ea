"""Tries whether the function of `on_replay` clears what the handlers store. Otherwise a replay counts a total twice.

A trial changes no view. Only targets that can be sure of that have one.
"""

import logging
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import fields, is_dataclass
from functools import partial
from math import isclose
from numbers import Number
from typing import Any, Protocol, runtime_checkable

from calliope.domain.projections.handlers import Handlers
from calliope.events.recorded_event import RecordedEvent

Step = Callable[[Any], Awaitable[None] | None]
"""One call of a user's function, which still needs the view."""

_logger = logging.getLogger(__name__)


@runtime_checkable
class Triable(Protocol):
    """A target that can try a replay without changing its view."""

    async def uncleared(self, name: str, clearing: Sequence[Step], handling: Sequence[Step]) -> str:
        """Name what `handling` changes and `clearing` leaves, without quoting data; empty if there is nothing."""
        ...


class ReplayTrial:
    """Tries the replays of one projection, until it has warned."""

    def __init__(self, name: str, target: object, handlers: Handlers[Any]) -> None:
        self._name, self._handlers = name, handlers
        self._target = target if isinstance(target, Triable) else None

    async def after(self, replayed: Mapping[str, Sequence[RecordedEvent[Any]]], skipped: Collection[int]) -> None:
        """Try the replays that were just committed, given by their streams, without the skipped positions."""
        if self._target is None or self._handlers.clear is None or self._handlers.clears_too_little:
            return
        clearing = [partial(self._handlers.clear, stream_id) for stream_id in replayed]
        events = [event for stream in replayed.values() for event in stream if event.position not in skipped]
        handling = [partial(self._handlers.call, event) for event in events]
        try:
            left = await self._target.uncleared(self._name, clearing, handling)
        except Exception as error:  # in an empty view, a handler may miss what other streams have stored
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


def holds_more(value: Any, new: Any) -> bool:
    """Return whether a part of a view in memory holds more than that part of a new view. Empty containers do not."""
    if value is new:
        return False
    if isinstance(value, float):
        return not isclose(value, new or 0, abs_tol=1e-6)
    if isinstance(value, str | bytes | Number):
        return bool(value != new and (value or new))
    if isinstance(value, Collection) and not isinstance(value, Mapping):
        return value != new and any(holds_more(each, None) for each in value)
    before = _parts(new)
    return any(holds_more(each, before.get(key)) for key, each in _parts(value).items())


def _parts(value: Any) -> Mapping[Any, Any]:
    if is_dataclass(value):
        return {each.name: getattr(value, each.name) for each in fields(value)}
    return value if isinstance(value, Mapping) else getattr(value, "__dict__", {})
