"""`reopened_at_setbacks`: lets a reader with numbers or ids of its own decide where it continues after a setback."""

from collections.abc import Awaitable, Callable, Sequence

from calliope.flow import Inlet, Source
from calliope.stores.tail import Tail

type Again[T] = Callable[[T | None, int], Awaitable[Source[T]]]
"""Gets the last element, if there was one, and the last position that is left. Returns what follows, or raises."""


def reopened_at_setbacks[T](tail: Tail, source: Source[T], again: Again[T], known: int | None = None) -> Source[T]:
    """Yield the elements of a source. At a setback, drop what it has read ahead, and continue with another source.

    Args:
        tail: the tail of the journal.
        source: the elements until the first setback. It must keep no cancel scope open between two pulls.
        again: returns the elements after a setback.
        known: how many setbacks the start of the source takes into account; None: all before it runs.
    """
    return Source.from_inlet(lambda: _Reopening(tail, source.open(), again, known))


class _Reopening[T]:
    def __init__(self, tail: Tail, upstream: Inlet[T], again: Again[T], known: int | None) -> None:
        self._tail = tail
        self._upstream = upstream
        self._again = again
        self._last: T | None = None
        self._known_at_opening = self._known_at_last = len(tail.setbacks) if known is None else known

    async def pull(self, limit: int, /) -> Sequence[T]:
        chunk = await self._tail.setbacks.restart(lambda: self._pull(limit))
        if chunk:
            self._last, self._known_at_last = chunk[-1], self._known_at_opening
        return chunk

    async def aclose(self) -> None:
        await self._upstream.aclose()

    async def _pull(self, limit: int) -> Sequence[T]:
        if self._known_at_opening != len(setbacks := self._tail.setbacks):
            self._known_at_opening = len(setbacks)
            await self._upstream.aclose()
            self._upstream = (await self._again(self._last, min(setbacks[self._known_at_last :]))).open()
        return await self._upstream.pull(limit)
