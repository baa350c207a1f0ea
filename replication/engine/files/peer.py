"""`Peer`: what one conversation knows about files. None of it outlasts the connection.

Invariant: it remembers only ids that this node holds or wants, and a bounded number that the peer owes. So no peer can
fill the memory with ids.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from math import inf
from typing import Any, Generic, TypeVar

import anyio
from anyio.abc import TaskGroup

from replication.engine.files.messages import PIECE_BYTES, FileMessage, Read
from replication.errors import ConnectionLostError, MalformedMessageError

M = TypeVar("M", bound=FileMessage)

PIECE_SECONDS = 0.25
"""About how long a piece is on its way. So no write waits longer behind a file."""

_SMALLEST_PIECE_BYTES = 2048

_OWED_IDS = 10_000


@dataclass
class _Question(Generic[M]):
    message: M
    sent_at: float = field(default_factory=anyio.current_time)
    ended: anyio.Event = field(default_factory=anyio.Event)
    answer: M | None = None


class Peer:
    """The other end of a connection.

    Attributes:
        untold: the files whose state it must hear, as an ordered set.
        rounds_asked, rounds_ended: a *round* ends when neither side has anything left to tell.
        available, queue: the wanted files that it has, and a heap of them that can have outdated items.
        owed: the files that it owes and that this keeper lacks. Their records may not have arrived.
        served: how far it has read the files that this node owes.
        their_refusal, our_refusal: why it does not pull from this node, and why this node does not pull from it.
    """

    def __init__(
        self, name: str, send: Callable[[FileMessage], None], tasks: TaskGroup, *, keeps: bool, is_guest: bool
    ) -> None:
        self.name, self.tasks, self.keeps, self.is_guest = name, tasks, keeps, is_guest
        self.untold: dict[str, None] = {}
        self.rounds_asked = self.rounds_ended = 0
        self.available: set[str] = set()
        self.owed: set[str] = set()
        self.queue: list[tuple[bool, int, str]] = []
        self.served: dict[str, int] = {}
        self.their_refusal = self.our_refusal = ""
        self.is_talking = self.is_pulling = self._is_closed = False
        self._send = send
        self._open: dict[tuple[type, int], _Question[Any]] = {}
        self._answering: set[tuple[type, int]] = set()
        self._ahead: _Question[Read] | None = None
        self._piece_bytes, self._fastest = _SMALLEST_PIECE_BYTES, inf

    @property
    def is_busy(self) -> bool:
        """Whether the conversation must go on. A refusal can last for days, so it does not count."""
        return self.is_talking or bool(self._answering) or (self.is_pulling and not self.our_refusal)

    def note_owed(self, file_id: str, *, is_owed: bool) -> None:
        """Bring `owed` up to date."""
        if not is_owed:
            self.owed.discard(file_id)
        elif len(self.owed) < _OWED_IDS:
            self.owed.add(file_id)

    async def ask(self, message: M) -> M:
        """Send a question and return its answer, or raise `ConnectionLostError`."""
        return await self._answer_to(await self._sent(message))

    async def read(self, file_id: str, offset: int, left: int) -> bytes:
        """Return the next piece of a file, and fit the size of pieces to the link."""
        question, self._ahead = self._ahead, None
        if question is None or (question.message.id, question.message.offset) != (file_id, offset):
            question = await self._sent(Read(file_id, offset, min(left, self._piece_bytes)))
        count, lane = question.message.count, 1 - question.message.lane
        if self._piece_bytes == PIECE_BYTES and left > count:  # on a fast link, the two ends must not take turns
            self._ahead = await self._sent(Read(file_id, offset + count, min(left - count, PIECE_BYTES), lane=lane))
        content = (await self._answer_to(question)).content
        seconds = anyio.current_time() - question.sent_at
        self._fastest = min(self._fastest, seconds)  # about the latency, which holds up no write
        if len(content) == self._piece_bytes:
            size = int(count * PIECE_SECONDS / max(seconds - self._fastest, PIECE_SECONDS / 2))
            self._piece_bytes = min(max(size, _SMALLEST_PIECE_BYTES), PIECE_BYTES)
        return content[:count]

    def take(self, message: FileMessage, answer: Callable[["Peer", FileMessage], Awaitable[FileMessage]]) -> None:
        """Pass on an answer, or begin to answer a question. Raise `MalformedMessageError` if it is out of turn."""

        async def reply() -> None:
            made = await answer(self, message)
            made.is_answer, made.lane = True, message.lane
            self._answering.remove(kind)
            self._send(made)

        kind = type(message), message.lane
        if message.is_answer and kind in self._open:
            question = self._open.pop(kind)
            question.answer = message
            question.ended.set()
        elif not message.is_answer and kind not in self._answering:
            self._answering.add(kind)
            self.tasks.start_soon(reply)
        else:
            raise MalformedMessageError(f"a {type(message).__name__} of files is out of turn")

    def close(self) -> None:
        """End the open questions."""
        self._is_closed = True
        while self._open:
            self._open.popitem()[1].ended.set()

    async def _sent(self, message: M) -> _Question[M]:
        while (earlier := self._open.get((type(message), message.lane))) is not None:
            await earlier.ended.wait()
        question = _Question(message)
        if not self._is_closed:
            self._open[type(message), message.lane] = question
            self._send(message)
        return question

    async def _answer_to(self, question: _Question[M]) -> M:
        if not self._is_closed:
            await question.ended.wait()
        if question.answer is None:
            raise ConnectionLostError(f"the connection to {self.name} is over")
        return question.answer
