"""`SharedFiles`: the files of records in every worker, and the node's side of these calls.

Only the node's worker writes to the folder. The others send it one block at a time, and read the folder themselves.
"""

import os
from collections.abc import AsyncIterator, Iterable
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any

from replication.asgi.channel import Channel, Socket
from replication.asgi.connecting import CutOffError
from replication.asgi.dialogues import Dialogue, answer_all
from replication.asgi.key_calls import UPLOAD, Responder
from replication.engine.files.file import File, checked_file
from replication.errors import ConnectionLostError
from replication.keys.arguments import checked_timeout_or_none
from replication.node import Node
from replication.operation.file_arguments import Content, blocks_of, checked_ids, known_size, opened

_QUESTION = "files"


class SharedFiles:
    """The calls of `Files` in every worker. Get it from `SharedNode.files`.

    If another worker takes over the node, a call begins again there, and so does its timeout.
    """

    def __init__(self, socket: Socket, folder: Path) -> None:
        self._socket, self._folder = socket, folder

    async def add(self, source: Content, *, name: str | None = None) -> File:
        """Copy bytes durably to the node, as `Files.add` does.

        Raises:
            ConnectionLostError: the node's worker has ended, and the source is a stream that cannot be read again.
        """
        with opened(source, name) as (stream, shown):
            start = stream.tell() if known_size(stream) else None
            while True:
                try:
                    return File(await self._upload(stream), shown)
                except CutOffError:
                    if start is None:
                        raise ConnectionLostError(
                            "the node's worker ended during files.add; add the stream again from its beginning"
                        ) from None
                    stream.seek(start)

    async def fetch(self, file: File, timeout: float | None = None) -> Path:
        """Return the path of the verified bytes, as `Files.fetch` does."""
        path = await self._ask("fetch", checked_file(file).id, file.name, checked_timeout_or_none(timeout))
        return Path(os.fsdecode(path))

    def has(self, file: File) -> bool:
        """Return whether a file is on the node, as `Files.has` does."""
        return (self._folder / checked_file(file).id).exists()

    async def missing(self) -> set[str]:
        """Return the ids of the referenced files that the node lacks, as `Files.missing` does."""
        return set(await self._ask("missing"))

    async def evict(self, files: Iterable[File]) -> None:
        """Delete the node's copies of files that another member keeps, as `Files.evict` does."""
        await self._ask("evict", *checked_ids(files))

    async def _ask(self, *question: object) -> Any:
        async with aclosing(Dialogue(self._socket, _QUESTION)) as dialogue:
            return await dialogue.read(*question)

    async def _upload(self, stream: Any) -> str:
        async with aclosing(Dialogue(self._socket, UPLOAD)) as dialogue, aclosing(blocks_of(stream)) as blocks:
            await dialogue.read(b"")  # waits for a node before it uses up any of the stream
            async for block in blocks:
                await dialogue.ask(block)
            return str(await dialogue.ask(None))


def file_calls(node: Node) -> dict[str, Responder]:
    """Return the node's side of the calls, for `KeyCalls`."""
    return {
        UPLOAD: Responder(partial(_receive, node), is_change=True),
        _QUESTION: Responder(partial(answer_all, answer=partial(_answer, node)), is_change=False),
    }


async def _receive(node: Node, channel: Channel) -> None:
    async def next_block() -> Any:
        await channel.send(None)
        return (await channel.receive())[0]

    async def blocks() -> AsyncIterator[bytes]:
        while (block := await next_block()) is not None:  # a closed channel raises, so no half file is added
            yield block

    await channel.send((await node.files.add(blocks())).id)


async def _answer(node: Node, *question: Any) -> object:
    match question:
        case ("fetch", file_id, name, timeout):
            return bytes(await node.files.fetch(File(file_id, name), timeout))
        case ("missing",):
            return list(await node.files.missing())
        case ("evict", *ids):
            await node.files.evict(map(File, ids))
            return None
    raise ValueError(f"the node's worker does not know the call {question[0]!r}; restart all workers")
