"""`Peer`: what one conversation knows about files. None of it outlasts the connection.

Invariant: it remembers only ids that this node holds or wants. So no peer can fill the memory with ids.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from math import inf
from typing import TypeVar, cast

import anyio
from anyio.abc import TaskGroup

from replication.engine.files.messages import PIECE_BYTES, FileMessage, Read
from replication.errors import ConnectionLostError, MalformedMessageError

M = TypeVar("M", bound=FileMessage)

PIECE_SECONDS = 0.25
"""About how long a piece is on its way. One travels at a time, so no write waits longer behind a file."""

_SMALLEST_PIECE_BYTES = 2048


@dataclass
class _Question:
    ended: anyio.Event = field(default_factory=anyio.Event)
    answer: FileMessage | None = None


class Peer:
    """The other end of a connection.

    Attributes:
        untold: the files whose state it must hear, as an ordered set.
        rounds_asked, rounds_ended: a *round* ends when neither side has anything left to tell.
        available, queue: the wanted files that it has, and a heap of them that can have outdated items.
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
        self.queue: list[tuple[bool, int, str]] = []
        self.served: dict[str, int] = {}
        self.their_refusal = self.our_refusal = ""
        self.is_talking = self.is_pulling = self._is_closed = False
        self._send = send
        self._open: dict[type, _Question] = {}
        self._answering: set[type] = set()
        self._piece_bytes, self._fastest = _SMALLEST_PIECE_BYTES, inf

    @property
    def is_busy(self) -> bool:
        """Whether the conversation must go on. A refusal can last for days, so it does not count."""
        return self.is_talking or bool(self._answering) or (self.is_pulling and not self.our_refusal)

    async def ask(self, message: M) -> M:
        """Send a question and return its answer, or raise `ConnectionLostError`."""
        while (earlier := self._open.get(type(message))) is not None:
            await earlier.ended.wait()
        question = _Question()
        if not self._is_closed:
            self._open[type(message)] = question
            self._send(message)
            await question.ended.wait()
        if question.answer is None:
            raise ConnectionLostError(f"the connection to {self.name} is over")
        return cast(M, question.answer)

    async def read(self, file_id: str, offset: int, left: int) -> bytes:
        """Return the next piece of a file, and fit the size of pieces to the link."""
        count, began = min(left, self._piece_bytes), anyio.current_time()
        content = (await self.ask(Read(file_id, offset, count))).content
        seconds = anyio.current_time() - began
        self._fastest = min(self._fastest, seconds)  # about the latency, which holds up no write
        if len(content) == self._piece_bytes:
            size = int(count * PIECE_SECONDS / max(seconds - self._fastest, PIECE_SECONDS / 2))
            self._piece_bytes = min(max(size, _SMALLEST_PIECE_BYTES), PIECE_BYTES)
        return content[:count]

    def take(self, message: FileMessage, answer: Callable[["Peer", FileMessage], Awaitable[FileMessage]]) -> None:
        """Pass on an answer, or begin to answer a question. Raise `MalformedMessageError` if it is out of turn."""

        async def reply() -> None:
            made = await answer(self, message)
            made.is_answer = True
            self._answering.remove(kind)
            self._send(made)

        kind = type(message)
        if message.is_answer and kind in self._open:
            question = self._open.pop(kind)
            question.answer = message
            question.ended.set()
        elif not message.is_answer and kind not in self._answering:
            self._answering.add(kind)
            self.tasks.start_soon(reply)
        else:
            raise MalformedMessageError(f"a {kind.__name__} of files is out of turn")

    def close(self) -> None:
        """End the open questions."""
        self._is_closed = True
        while self._open:
            self._open.popitem()[1].ended.set()
