"""`live`: reads a value again whenever it may have changed, and yields those that differ."""

from collections.abc import Awaitable, Callable, Sequence

import anyio
from anyio.lowlevel import checkpoint

from calliope.flow import Source

type Wait = Callable[[], Awaitable[object]]

type Reading[T] = tuple[T, Wait]
"""A value, and a wait that ends once the value may be out of date."""


def live[T](read: Callable[[], Awaitable[Reading[T]]], *, rest_seconds: float = 0.0) -> Source[T]:
    """Yield the current value, and each later one that differs. A slow reader gets the newest.

    After a read it rests for as long as the read took, but at least `rest_seconds` and at most a second.
    """
    return Source.from_inlet(lambda: _LiveInlet(read, rest_seconds))


class _LiveInlet[T]:
    def __init__(self, read: Callable[[], Awaitable[Reading[T]]], rest_seconds: float) -> None:
        self._read, self._rest_seconds = read, rest_seconds
        self._shown: tuple[T, ...] = ()
        self._changed: Wait = checkpoint
        self._rests_until = 0.0

    async def pull(self, _limit: int, /) -> Sequence[T]:
        while True:
            await self._changed()
            if anyio.current_time() < self._rests_until:
                await anyio.sleep_until(self._rests_until)
            start = anyio.current_time()
            value, self._changed = await self._read()
            end = anyio.current_time()
            self._rests_until = end + min(1, max(end - start, self._rest_seconds))
            if (value,) != self._shown:
                self._shown = (value,)
                return self._shown

    async def aclose(self) -> None:
        """Do nothing: it holds nothing between pulls."""
