"""`Reused`: lets open pages take only a small part of a node's time, by using a costly answer again."""

from collections.abc import Awaitable, Callable

import anyio

MANY_ITEMS = 1_000
"""From this number of keys, jobs, workflows or steps on, an answer is used again …"""

REUSE_FACTOR = 20
"""… for this many times as long as it took."""


class Reused[T]:
    """Computes answers for one caller at a time."""

    def __init__(self) -> None:
        self._lock = anyio.Lock()
        self._kept: dict[str, tuple[float, T]] = {}

    async def answer(self, name: str, compute: Callable[[], Awaitable[tuple[T, int]]]) -> T:
        """Return the answer with a name. `compute` returns a new one, and how many items it has read."""
        async with self._lock:
            start = anyio.current_time()
            self._kept = {each: kept for each, kept in self._kept.items() if kept[0] > start}
            if name in self._kept:
                return self._kept[name][1]
            found, items = await compute()
            if items >= MANY_ITEMS:
                self._kept[name] = start + REUSE_FACTOR * (anyio.current_time() - start), found
            return found
