"""`Turns`: the edits of one record on one node run one after another, so that each sees the result of the last."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import anyio

TURN_SECONDS = 10.0
"""How long a change waits for one edit block of its record by default."""

TRANSACTIONS = ""
"""In place of a key: the turn of the transactions."""


class _Queue:
    def __init__(self) -> None:
        self.free = anyio.Semaphore(1, fast_acquire=True)  # unlike a lock, another task may release it, as in a bridge
        self.callers = 0
        self.turn_count = 0
        self.holder: object = None


class Turns:
    """The keys that are being edited."""

    def __init__(self) -> None:
        self._queues: dict[str, _Queue] = {}

    @asynccontextmanager
    async def taken(self, key: str, timeout: float) -> AsyncIterator[None]:
        """Wait for the turn on a key, and keep it during the block.

        Raises:
            RuntimeError: this task has the turn already.
            TimeoutError: one other caller has kept the turn for `timeout` seconds.
        """
        queue = self._queues.get(key) or self._queues.setdefault(key, _Queue())
        caller = anyio.get_current_task().coro
        if queue.holder is caller:
            raise RuntimeError(f"this task is in {_block(key)} already; make the change through that block")
        queue.callers += 1
        try:
            await _acquire(queue, key, timeout)
            queue.holder, queue.turn_count = caller, queue.turn_count + 1
            try:
                yield
            finally:
                queue.holder = None
                queue.free.release()
        finally:
            queue.callers -= 1
            if not queue.callers:
                del self._queues[key]


class HeldTurns:
    """The turns of one session."""

    def __init__(self, turns: Turns) -> None:
        self._turns = turns
        self._keys: set[str] = set()
        self._held = AsyncExitStack()
        self._is_closed = False

    async def take(self, key: str, timeout: float | None) -> None:
        """Wait for a turn unless it is held already; see `Turns.taken`."""
        if key not in self._keys:
            await self._held.enter_async_context(self._turns.taken(key, TURN_SECONDS if timeout is None else timeout))
            self._keys.add(key)
        if self._is_closed:  # a call in another task has outlived its block
            await self.aclose()
            raise RuntimeError("this transaction has ended; use it inside its block")

    async def aclose(self) -> None:
        """Give up all turns."""
        self._is_closed = True
        await self._held.aclose()


async def _acquire(queue: _Queue, key: str, timeout: float) -> None:
    if queue.callers == 1:
        queue.free.acquire_nowait()
        return
    while True:
        turn_count = queue.turn_count
        with anyio.move_on_after(timeout):
            await queue.free.acquire()
            return
        if queue.turn_count == turn_count:  # blocks that wait for each other would otherwise wait for ever
            raise TimeoutError(
                f"{_block(key)} has been open for {timeout:g} seconds; nothing was written."
                " Keep blocks short, and store a form with replace(id, record, was=…)"
            )


def _block(key: str) -> str:
    return "a transaction" if key == TRANSACTIONS else f"a transaction or an edit block of {key}"
