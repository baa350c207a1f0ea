"""`DeliveryPermits`: limits how many commands are delivered at the same time.

A command keeps its permit while it waits for a service, so that an outage does not start ever more attempts. A command
that waits for a file gives its permit back, because the other commands do not need that file.

Invariant: commands that try a missing file again hold at most half of the permits, or one if there is only one. An
    attempt can wait long for its file, and many such attempts would otherwise leave no permit for other commands.
"""

import anyio


class DeliveryPermits:
    """The permits of one run of a receptor or process manager.

    Args:
        count: how many there are.
    """

    def __init__(self, count: int) -> None:
        self._all = anyio.Semaphore(count)
        self._for_missing_files = anyio.Semaphore(max(count // 2, 1))

    async def acquire(self) -> Permit:
        """Wait for a permit. The caller must release it."""
        await self._all.acquire()
        return Permit(self._all, self._for_missing_files)


class Permit:
    """Allows one delivery at a time. Use `DeliveryPermits.acquire` to get one."""

    def __init__(self, all_permits: anyio.Semaphore, for_missing_files: anyio.Semaphore) -> None:
        self._needed_again = (for_missing_files, all_permits)
        self._held = [all_permits]

    def release(self) -> None:
        """Give the permit back. A second call does nothing."""
        while self._held:
            self._held.pop().release()

    async def acquire_again(self) -> None:
        """Wait for the permit again, to retry a missing file. Call `release` later, also after a cancellation."""
        for semaphore in self._needed_again:
            await semaphore.acquire()
            self._held.append(semaphore)
