"""The callers of one system. They run in a process of their own, and each awaits one operation after another."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from itertools import count
from typing import Any

HOST = "127.0.0.1"

PATIENCE_SECONDS = 120.0
"""Only ends what hangs."""


async def eventually(attempt: Callable[[], Awaitable[Any]]) -> Any:
    """Repeat an attempt until it returns something true, and return that."""
    end, error = time.monotonic() + PATIENCE_SECONDS, None
    while time.monotonic() < end:
        try:
            if result := await attempt():
                return result
        except Exception as failure:  # a server that is starting can fail in many ways
            error = failure
        await asyncio.sleep(0.02)
    raise TimeoutError(f"gave up; the last error was {error!r}")


class Callers:
    """A subclass has `value(key)`, and those of the operations that its system offers.

    These are `get(key)`, `event(stream)`, `update(key)`, which adds 1, and `reading_update(key)`, which adds 1 by the
    caller's own code, on a value with all earlier updates.

    Attributes:
        exits: closes the connections when the process ends.
    """

    def __init__(self) -> None:
        self.exits = AsyncExitStack()
        self.numbers = count()

    async def fill(self, keys: Sequence[str]) -> None:
        """Give each of some new keys the value 1."""

        async def work() -> None:
            for key in remaining:
                await self.update(key)

        remaining = iter(keys)
        await asyncio.gather(*(work() for _ in range(128)))

    async def run(self, operation: str, keys: Sequence[str], caller_count: int, seconds: float) -> float:
        """Call an operation with one key after another, and return the operations in a second."""

        async def work(caller: int) -> None:
            nonlocal done
            while done < caller_count or time.perf_counter() < began + seconds:
                done += 1
                await call(keys[(caller if operation == "event" else done) % len(keys)])

        call, done = getattr(self, operation), 0
        is_checked = operation.endswith("update") and len(keys) == 1
        before = await self.value(keys[0]) if is_checked else 0
        began = time.perf_counter()
        await asyncio.gather(*map(work, range(caller_count)))
        rate = done / (time.perf_counter() - began)
        if is_checked and (added := await self.value(keys[0]) - before) != done:
            raise AssertionError(f"{done} increments have added {added}")
        return rate


class SwappingCallers(Callers):
    """A counter as a compare-and-swap, at its best: the callers of a key take turns, and remember its revision."""

    def __init__(self) -> None:
        super().__init__()
        self.known: dict[str, tuple[int, int]] = {}
        self._turns = defaultdict[str, asyncio.Lock](asyncio.Lock)

    async def update(self, key: str) -> None:
        async with self._turns[key]:
            value, revision = self.known.get(key, (0, 0))
            self.known[key] = value + 1, await self.swap(key, value + 1, revision)

    reading_update = update  # the swap fails unless the caller has seen all earlier updates

    def value(self, key: str) -> Awaitable[int]:
        return self.get(key)
