"""`Answer`: collects the messages that answer one request."""

import asyncio
import time
from collections.abc import Callable

import nats.errors
from nats.aio.msg import Msg

from calliope.stores.retry import Pauses


def says_nobody_listens(message: Msg) -> bool:
    """Return whether a message is the server's report that no stream has received the request."""
    return message.headers is not None and message.headers.get("Status") == "503"


class Answer:
    """The answer to a request: one message, or several up to the last one.

    Args:
        ends: tells whether a message is the last one; None: the first message is.

    Attributes:
        subject: the subject of the request.
        size: the size of the largest message of the request.
        moved_at: when the request was sent or a part of the answer arrived, by the monotonic clock.
    """

    __slots__ = ("_ends", "_future", "_messages", "_pauses", "moved_at", "size", "subject")

    def __init__(self, ends: Callable[[Msg], bool] | None = None) -> None:
        self._ends = ends
        self._messages: list[Msg] = []
        self.subject = ""
        self.size = 0
        self.moved_at = 0.0

    def begin(self, subject: str, size: int, pauses: Pauses) -> None:
        """Start to wait, and drop earlier messages. Each part of the answer extends the remaining time."""
        self.subject, self.size, self._pauses = subject, size, pauses
        self._messages = []
        self._future: asyncio.Future[list[Msg]] = asyncio.get_running_loop().create_future()
        self.moved_at = time.monotonic()

    @property
    def is_single(self) -> bool:
        """Whether the answer is one message."""
        return self._ends is None

    @property
    def silent_seconds(self) -> float:
        """How long nothing has arrived."""
        return time.monotonic() - self.moved_at

    def progress(self) -> None:
        """Note that a part of the request or of the answer has arrived."""
        self.moved_at = time.monotonic()
        self._pauses.extend()

    def add(self, message: Msg) -> None:
        """Add a message to the answer."""
        if says_nobody_listens(message):
            self.fail(nats.errors.NoRespondersError())
            return
        self._messages.append(message)
        if self._ends is not None and not self._ends(message):
            self.progress()
        elif not self._future.done():
            self._future.set_result(self._messages)

    def fail(self, error: BaseException) -> None:
        """End the wait with an error."""
        if not self._future.done():
            self._future.set_exception(error)

    def has_come(self) -> bool:
        """Return whether the answer is complete or has failed."""
        return self._future.done()

    async def comes_within(self, seconds: float) -> bool:
        """Wait for at most `seconds`; return whether the answer is complete or has failed."""
        await asyncio.wait([self._future], timeout=seconds)
        return self._future.done()

    async def wait(self) -> list[Msg]:
        """Wait for the answer and return its messages."""
        return await self._future

    def end(self) -> None:
        """Stop waiting for the answer."""
        if not self._future.cancel() and not self._future.cancelled():
            self._future.exception()  # retrieve it, so that asyncio does not log it
