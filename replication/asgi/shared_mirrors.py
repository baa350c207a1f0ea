"""`SharedMirrors`: runs the mirrors of a worker while that worker runs the node."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from itertools import count

import anyio

from calliope.errors import JournalClosedError, JournalError
from calliope.runtime.background_tasks import OwnedTasks
from calliope.runtime.waking import Changes
from replication.asgi.connecting import TAKEOVER_SECONDS
from replication.node import Node
from replication.records.backend import CatchUp, Mirroring

_log = logging.getLogger("calliope.records")


class SharedMirrors:
    """The mirrors of one worker. A mirror has the same label in all workers, because they run the same code."""

    def __init__(self) -> None:
        self._node: Node | None = None
        self._labels: set[str] = set()
        self._running: dict[str, CatchUp] = {}
        self._changes = Changes()

    def use(self, node: Node | None) -> None:
        """Note that this worker runs a node, or no longer does."""
        self._node = node
        self._changes.announce()

    @asynccontextmanager
    async def entered(
        self, name: str, mirroring: Mirroring, ask: Callable[[tuple[str, bool]], Awaitable[object]]
    ) -> AsyncIterator[CatchUp]:
        """See `Backend.mirror`. `ask` passes arguments to `answer` in the node's worker."""
        label = next(each for number in count(1) if (each := f"{number} of {name}") not in self._labels)

        async def catch_up() -> None:
            if label not in self._labels:
                raise JournalClosedError("this mirror has ended; use it inside its block")
            await ask((label, True))

        async def check() -> None:
            try:
                await ask((label, False))
            except (ValueError, JournalError) as error:  # raising it would stop a rolling deployment
                _log.warning("the mirror of %s writes nothing yet: %s", name, error)

        self._labels.add(label)
        try:
            async with OwnedTasks() as tasks:
                tasks.start_soon(self._run, label, mirroring)
                tasks.start_soon(check)
                yield catch_up
        finally:
            self._labels.remove(label)

    async def answer(self, label: str, catches_up: bool) -> None:  # noqa: FBT001 - a message has no keywords
        """Wait until a mirror runs here, and perhaps until it has caught up."""
        with anyio.move_on_after(TAKEOVER_SECONDS):  # this worker's lifespan can be slower than the caller's
            while label not in self._running:
                await self._changes.next().wait()
        if label not in self._running:
            raise ValueError(f"the worker that runs the node lacks mirror {label}; enter it in every worker's lifespan")
        try:
            if catches_up:
                await self._running[label]()
        except JournalClosedError:
            if label in self._running:
                raise
            await self.answer(label, catches_up)  # this worker is stopping; the caller then asks the next one

    async def _run(self, label: str, mirroring: Mirroring) -> None:
        while True:  # the node is opened again if its socket is removed
            while (node := self._node) is None:
                await self._changes.next().wait()
            async with mirroring(node) as self._running[label]:
                self._changes.announce()
                try:
                    while self._node is node:
                        await self._changes.next().wait()
                finally:
                    del self._running[label]
