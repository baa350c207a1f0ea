"""`Applying`: callers wait while a snapshot is applied.

A snapshot is merged part by part: states in the order of their keys, then events. In between, a key can show an effect
whose cause is in a later part. Queries of events need not wait, because events are stored after all states.

The steps that apply the snapshot must never wait here. Nor does anything wait while a snapshot is only downloaded.
"""

from collections.abc import Callable
from copy import copy

import anyio

from calliope.errors import CalliopeError, JournalBusyError, JournalClosedError
from calliope.runtime.event_loop import EventLoop


class Applying:
    """Knows whether a snapshot is being applied, and what holds it up.

    Args:
        is_under_way: returns whether a snapshot is being applied.
        loop: the event loop of the replicator.
    """

    def __init__(self, is_under_way: Callable[[], bool], loop: EventLoop) -> None:
        self.is_under_way = is_under_way
        self._loop = loop
        self._error: CalliopeError | None = None
        self._is_closed = False
        self._changed = anyio.Event()

    async def wait(self, timeout: float | None = None) -> None:
        """Return once no snapshot is being applied.

        Raises:
            JournalBusyError: the timeout has passed.
            JournalError: the store's error, while the last attempt to apply a part has failed.
        """
        with anyio.move_on_after(timeout):
            while self.is_under_way():
                if self._is_closed:
                    raise JournalClosedError("the replicator was closed while a snapshot was being applied")
                if self._error is not None:
                    raise copy(self._error)  # each caller gets a traceback of its own
                self._loop.check()
                await self._changed.wait()
        if self.is_under_way():
            raise JournalBusyError(
                f"this replica has not finished applying a snapshot within {timeout:g} seconds, so its keys are "
                "incomplete; nothing was written. Try again, pass a longer timeout, or first await node.sync()"
            )

    def note_step(self, error: CalliopeError | None = None) -> None:
        """Note that a part was applied, or why it was not. The node tries a failed one again."""
        self._error = error
        self._wake()

    def close(self) -> None:
        """End all waits."""
        self._is_closed = True
        self._wake()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = anyio.Event()
