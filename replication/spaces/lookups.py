"""`Lookups`: answers all waiting reads of the registry in one turn.

A turn costs far more than a read: it changes threads twice, and checks the file before and after. A device that arrives
needs about a dozen reads, so with a turn for each, a crowd of devices would mostly wait for the registry. Changes
that are safe to repeat can share a turn in the same way, and so share its commit.

Invariant: a read runs after its caller has asked for it, between two checks of the file. Nothing is cached.
"""

from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from typing import Any

import anyio

Read = Callable[[], list[Any]]


class Lookups:
    """Gathers reads while an earlier turn runs.

    Args:
        take_turn: calls a function in the thread of the registry, between two checks.
    """

    def __init__(self, take_turn: Callable[[Callable[[], Any]], Awaitable[Any]]) -> None:
        self._take_turn = take_turn
        self._gathering: _Batch | None = None
        self._turn = anyio.Lock(fast_acquire=True)
        self.waiting_count = 0

    async def rows(self, read: Read) -> list[Any]:
        """Return the rows of a function. It may run twice, or after a cancellation."""
        batch = self._gathering = self._gathering or _Batch()
        batch.reads.append(read)
        self.waiting_count += 1
        try:
            await (self._lead(batch) if len(batch.reads) == 1 else batch.ended.wait())
        finally:
            self.waiting_count -= 1
        # If the batch has failed or its first caller was cancelled, each caller gets its own result or error.
        return batch.rows[read] if batch.rows else list(await self._take_turn(read))

    async def _lead(self, batch: _Batch) -> None:
        try:
            async with self._turn:
                self._gathering = None
                with suppress(Exception) if len(batch.reads) > 1 else nullcontext():
                    batch.rows = await self._take_turn(lambda: {read: read() for read in batch.reads})
        finally:
            if self._gathering is batch:
                self._gathering = None
            batch.ended.set()


class _Batch:
    def __init__(self) -> None:
        self.reads: list[Read] = []
        self.rows: dict[Read, list[Any]] = {}
        self.ended = anyio.Event()
