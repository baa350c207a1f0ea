"""Publishes messages to JetStream: one, or several as a whole or not at all.

Several messages are published as an atomic batch (ADR-50): headers name the batch and number its messages, and the last
one commits it. The server stores the batch as a whole with consecutive sequence numbers, and acknowledges it once. This
costs the server a disk sync, so everything that fits into one message is published as one.
"""

import asyncio
import secrets
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial

import msgspec
from nats.aio.msg import Msg

from calliope.errors import StorageError
from calliope.stores.nats.client.connection import Check, NatsConnection
from calliope.stores.nats.client.errors import WRONG_LAST_SEQUENCE, ServerError, refusal
from calliope.stores.nats.client.sizes import Published
from calliope.stores.nats.log import EXPECTED_LAST
from calliope.stores.retry import Pauses

BATCH_MESSAGES_MAX = 1_000
"""The maximum number of messages in an atomic batch."""

PUBLISHED_MAX = 2_000
"""The maximum number of messages on their way; a server rejects more than 10,000 by default."""

PUBLISHED_BYTES_MAX = 32 * 1024 * 1024
"""The maximum number of bytes on their way, unless a single request is larger; a server rejects more than 128 MiB."""


Single = tuple[str, bytes, int, Callable[[int | None], None]]
"""Subject, payload, the expected sequence number of the last message on the subject, and a function that gets the new
message's sequence number, or None if the message was not acknowledged for any reason."""

_LAST_OF_STREAM = "Nats-Expected-Last-Sequence"
_AMONG = "Nats-Expected-Last-Subject-Sequence-Subject"


class _Acknowledgement(msgspec.Struct):
    seq: int = 0
    error: ServerError | None = None


_decode = msgspec.json.Decoder(_Acknowledgement).decode


class Publisher:
    """Publishes messages and limits how many are on their way.

    Args:
        connection: the connection to the servers.

    Attributes:
        connection: the connection to the servers.
    """

    def __init__(self, connection: NatsConnection) -> None:
        self.connection = connection
        self._window = Window()

    async def publish(
        self,
        messages: Sequence[tuple[str, bytes]],
        expected: int | None,
        pauses: Pauses | None = None,
        *,
        among: str = "",
        check: Check | None = None,
    ) -> int | None:
        """Publish messages, all or nothing. Return the last one's sequence number, or None if the expectation is wrong.

        If messages were stored and are published again, the server rejects them too. So after None, the caller must
        find out which case it is.

        Args:
            messages: the subject and payload of each, all in one JetStream stream.
            expected: the sequence number of the last message on the first one's subject (0: there is none), or None.
            pauses: how long to try.
            among: a filter; then `expected` is the last message on any matching subject.
            check: may prevent each attempt with its error. An earlier attempt may have been stored.

        Raises:
            StorageFullError, StorageError: the server rejected the messages, or one is too large; nothing was written.
            NoAnswerError: no server answered. If the messages were sent, the outcome is unknown.
        """
        first = {} if expected is None else {EXPECTED_LAST: str(expected)}
        if among:
            first[_AMONG] = among
        headers = [first, *({} for _ in messages[1:])]
        whole = [(*message, each) for message, each in zip(messages, headers, strict=True)]
        return await self._publish(whole, pauses, check)

    async def publish_together(
        self,
        messages: Sequence[tuple[str, bytes, int | None]],
        pauses: Pauses | None,
        *,
        after: int | None = None,
        check: Check | None = None,
    ) -> int | None:
        """Publish messages, all or nothing, as `publish` does. Each has an expectation for its own subject.

        With `after`, they are stored only if that is the last sequence number that their JetStream stream has given.
        """
        headers = [{} if expected is None else {EXPECTED_LAST: str(expected)} for _, _, expected in messages]
        if after is not None:
            headers[0][_LAST_OF_STREAM] = str(after)
        whole = [(*each[:2], own) for each, own in zip(messages, headers, strict=True)]
        return await self._publish(whole, pauses, check)

    async def _publish(
        self, messages: Sequence[tuple[str, bytes, dict[str, str]]], pauses: Pauses | None, check: Check | None
    ) -> int | None:
        shown = self.connection.address.shown
        if len(messages) > BATCH_MESSAGES_MAX:
            raise StorageError(
                f"{shown}: a request of {len(messages)} messages is too large; nothing was written:"
                f" a server accepts {BATCH_MESSAGES_MAX} as a whole"
            )
        pauses = pauses or Pauses(self.connection.address.timeout_seconds)
        size = sum([len(message) for _, message, _ in messages])
        await self._window.enter(len(messages), size)
        try:
            while True:
                asked = _with_headers(messages)
                answer = _decode((await self.connection.ask(*asked, pauses=pauses, check=check)).data)
                if answer.error is None:
                    return answer.seq
                if answer.error.err_code in WRONG_LAST_SEQUENCE:
                    return None
                if not answer.error.may_be_asked_again or pauses.over:
                    raise refusal(answer.error, shown, doing="to write")
                await self.connection.pause_for_leader(pauses)
        finally:
            self._window.leave(len(messages), size)

    def has_room(self, count: int) -> bool:
        """Return whether `count` small messages may be published now."""
        return self._window.has_room(count)

    async def publish_once(self, messages: Sequence[Single]) -> None:
        """Publish separate messages without repeating them."""
        self._window.add(len(messages))
        await self.connection.publish_once(
            [
                ((subject, payload, {EXPECTED_LAST: str(expected)}), partial(self._acknowledged, done))
                for subject, payload, expected, done in messages
            ]
        )

    def _acknowledged(self, done: Callable[[int | None], None], answer: Msg | None) -> None:
        self._window.leave(1, 0)
        acknowledgement = None
        if answer is not None and answer.data:  # an answer without data says that nothing listens on the subject
            acknowledgement = _decode(answer.data)
        done(acknowledgement.seq if acknowledgement is not None and acknowledgement.error is None else None)


def _with_headers(messages: Sequence[tuple[str, bytes, dict[str, str]]]) -> list[Published]:
    if len(messages) == 1:
        ((subject, payload, own),) = messages
        return [(subject, payload, own or None)]
    batch, published = secrets.token_hex(11), list[Published]()
    for number, (subject, payload, own) in enumerate(messages, 1):
        headers = {**own, "Nats-Batch-Id": batch, "Nats-Batch-Sequence": str(number)}
        if number == len(messages):
            headers["Nats-Batch-Commit"] = "1"
        published.append((subject, payload, headers))
    return published


class Window:
    """Limits how much is on its way. A request waits until it fits, so a smaller one can overtake it."""

    def __init__(self) -> None:
        self._count = self._bytes = 0
        self._waiting: deque[asyncio.Future[None]] = deque()

    def has_room(self, count: int) -> bool:
        """Return whether there is room for `count` small messages."""
        return self._count + count <= PUBLISHED_MAX and not self._waiting

    def add(self, count: int) -> None:
        """Count small messages as being on their way."""
        self._count += count

    async def enter(self, count: int, size: int) -> None:
        """Wait until there is room for a request, or until nothing else is on its way."""
        while self._count and (self._count + count > PUBLISHED_MAX or self._bytes + size > PUBLISHED_BYTES_MAX):
            turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiting.append(turn)
            await turn
        self._count += count
        self._bytes += size

    def leave(self, count: int, size: int) -> None:
        """Free the room of a request and let waiting requests continue."""
        self._count -= count
        self._bytes -= size
        while self._waiting:
            turn = self._waiting.popleft()
            if not turn.done():  # a done future belongs to a cancelled task
                turn.set_result(None)
