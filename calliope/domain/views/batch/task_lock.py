"""`TaskLock`: lets the tasks of one handler take turns. A statement can cause further ones in the same task."""

import asyncio
from typing import Literal


class TaskLock(asyncio.Lock):
    """A lock that knows which task holds it."""

    _holder: object = None

    def is_held_here(self) -> bool:
        """Return whether the current task holds the lock."""
        return self._holder is asyncio.current_task()

    def is_held_elsewhere(self) -> bool:
        """Return whether another task holds the lock."""
        return self.locked() and not self.is_held_here()

    async def acquire(self) -> Literal[True]:
        """Wait for the lock. After a cancellation, the task does not hold it."""
        await super().acquire()
        self._holder = asyncio.current_task()
        return True

    def release(self) -> None:
        """Let the next task go on."""
        self._holder = None
        super().release()
