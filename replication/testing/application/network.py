"""`Network`: connects the machines of a story."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import copy_context

from replication.testing.application.tasks import PROGRAM
from replication.testing.application.wall_clocks import WALL_CLOCK, WallClock
from replication.transports.memory import MemoryConnection, MemoryNetwork, MemoryTransport


class Network(MemoryNetwork):
    """A network in which a connection is served with the clock of the listening machine.

    Attributes:
        clocks: by address.
    """

    def __init__(self) -> None:
        super().__init__()
        self.clocks: dict[str, WallClock] = {}
        self._delays = 0

    def connected(self, dialler: MemoryTransport, address: str) -> MemoryConnection:
        """Make a connection. The task that serves it would otherwise inherit the context of the dialler."""
        context = copy_context()
        context.run(WALL_CLOCK.set, self.clocks.get(address))
        context.run(PROGRAM.set, None)
        return context.run(super().connected, dialler, address)

    def lets_through(self, sender: str, receiver: str) -> bool:
        """Return whether messages from one address reach another now."""
        return not self._delays and super().lets_through(sender, receiver)

    @contextmanager
    def delaying(self) -> Iterator[None]:
        """Deliver all messages only after the block."""
        self._delays += 1
        try:
            yield
        finally:
            self._delays -= 1
            for connection in self._connections:
                connection.wake()
