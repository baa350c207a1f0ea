"""A memory budget that several connections share. A connection that needs more than is left waits."""

import asyncio
from collections.abc import Callable


class Room:
    """A number of bytes that callers reserve and release.

    Args:
        size_bytes: the size of the budget.

    Attributes:
        waiting: how many callers wait for bytes.
    """

    def __init__(self, size_bytes: int) -> None:
        self._free = size_bytes
        self._more = asyncio.Event()
        self.waiting = 0

    async def take(self, size_bytes: int, is_over: Callable[[], bool]) -> bool:
        """Wait until enough bytes are free, and reserve them. Cancellation reserves nothing.

        Args:
            size_bytes: how many bytes to reserve.
            is_over: returns whether the caller has stopped needing them. It is called again whenever bytes are
                released.

        Returns:
            Whether the bytes are reserved; False if `is_over` returned true first.
        """
        if self.waiting:  # they go first, or a caller that releases and reserves at once would keep its bytes for ever
            await asyncio.sleep(0)
        while not is_over():
            if self._free >= size_bytes:
                self._free -= size_bytes
                return True
            self._more.clear()
            self.waiting += 1
            try:
                await self._more.wait()
            finally:
                self.waiting -= 1
        return False

    def give_back(self, size_bytes: int) -> None:
        """Release reserved bytes, and let waiting callers check again."""
        self._free += size_bytes
        self._more.set()
