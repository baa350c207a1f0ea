"""`Channel`: the messages of one call between a worker and the node's worker, over a socket of their own.

A message is a tuple in MessagePack, after four bytes with its length. An error travels as a message too, and the
receiver raises it. No HTTP request can reach this socket.
"""

import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, TypeVar

import anyio
import msgpack  # type: ignore[import-untyped]
from anyio.abc import ByteStream, SocketAttribute

from calliope.errors import JournalBusyError
from calliope.runtime.forks import keep_from_children
from replication.asgi.connecting import TAKEOVER_SECONDS, CutOffError, NotServedError, when_served
from replication.errors import ConnectionLostError

T = TypeVar("T")

Socket = Callable[[], Path]
"""Returns the path at which the node's worker listens."""

NOT_SERVED = f"no worker has run the node for {TAKEOVER_SECONDS:g} seconds; nothing was written"

_LOST = (anyio.BrokenResourceError, anyio.EndOfStream, ConnectionError)


class Channel:
    """Sends and receives messages. Both raise `CutOffError` when the other side has gone."""

    def __init__(self, stream: ByteStream) -> None:
        self._stream, self._socket = stream, stream.extra(SocketAttribute.raw_socket)
        keep_from_children(self._socket.fileno())
        self._received = bytearray()

    async def send(self, *message: object) -> None:
        """Send a message."""
        await self._send(msgpack.packb((None, message)))

    async def send_error(self, error: Exception) -> None:
        """Let the other side raise an error with the same class, message and attributes."""
        classes = [(each.__module__, each.__name__) for each in type(error).__mro__]
        await self._send(msgpack.packb(((classes, error.args, vars(error)), None), default=repr))

    async def receive(self) -> Any:
        """Return the next message, or raise the error that the other side has sent."""
        try:
            length = int.from_bytes(await self._receive_exactly(4))
            error, message = msgpack.unpackb(await self._receive_exactly(length), use_list=False)
        except _LOST as lost:
            raise CutOffError from lost
        if error is not None:
            raise _rebuilt(*error)
        return message

    async def aclose(self) -> None:
        """End the connection."""
        if self._socket.fileno() >= 0:
            anyio.notify_closing(self._socket)
        await anyio.aclose_forcefully(self._stream)

    async def _receive_exactly(self, count: int) -> bytearray:
        while len(self._received) < count:
            if self._socket.fileno() >= 0:  # the stream's own wait logs an error if it is cancelled as data arrive
                await anyio.wait_readable(self._socket)
            self._received += await self._stream.receive()
        data = self._received[:count]
        del self._received[:count]
        return data

    async def _send(self, data: bytes) -> None:
        try:
            await self._stream.send(len(data).to_bytes(4) + data)
        except _LOST as lost:
            raise CutOffError from lost


async def connected(path: Path) -> Channel:
    """Return a new channel to the node's worker.

    Raises:
        NotServedError: no worker runs the node now.
    """
    try:
        return Channel(await anyio.connect_unix(path))
    except (FileNotFoundError, ConnectionError) as error:
        raise NotServedError from error


@asynccontextmanager
async def calling(path: Path) -> AsyncIterator[Channel]:
    """Provide the channel of `connected` during a block."""
    channel = await connected(path)
    try:
        yield channel
    finally:
        await channel.aclose()


async def when_node_runs(attempt: Callable[[], Awaitable[T]], *, is_repeatable: bool) -> T:
    """Do what `when_served` does, and raise the errors that users know: `JournalBusyError`, `ConnectionLostError`."""
    try:
        return await when_served(attempt, is_repeatable=is_repeatable)
    except NotServedError:
        raise JournalBusyError(NOT_SERVED) from None
    except CutOffError:
        raise ConnectionLostError(
            "the node's worker ended during a change, which may or may not be written; "
            "a change with a request_id is repeated safely"
        ) from None


def _rebuilt(classes: tuple[tuple[str, str], ...], args: tuple[Any, ...], attributes: dict[str, Any]) -> Exception:
    # A worker that has never opened the journal lacks the modules of its driver. A base class then stands in.
    found = (getattr(sys.modules.get(module), name, None) for module, name in classes)
    error_class = next(each for each in found if isinstance(each, type) and issubclass(each, Exception))
    error = error_class.__new__(error_class)
    error.args = args
    vars(error).update(attributes)
    return error
