"""`python -m benchmarks.documents --trace FILE`: a recorded session in a Yjs document, beside pycrdt-websocket.

One client types and a second one watches, in this process and without a network. The writer sends a burst of
keystrokes, and waits until the watcher has them. Both servers use SQLite with their default settings. Calliope stores
a change before it passes it on; pycrdt-websocket stores it afterwards, and the replay waits for that after each burst.

Calliope is also probed at the start and at the end of the session, with single keys, paragraphs and new editors.
"""

import argparse
import asyncio
import sys
import time
from collections.abc import Sequence
from contextlib import asynccontextmanager
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory

from pycrdt import Doc, Text, XmlElement, XmlFragment, XmlText, create_update_message, read_message, write_message

from benchmarks.helpers.rendering import show
from benchmarks.helpers.table import BYTES, MILLISECONDS, Row, Table, Unit
from benchmarks.text_traces import generated, read
from calliope import Journal
from calliope.web.documents import Documents

CPU = Unit("µs of CPU", lower_is_better=True)
ASK_FOR_ALL = b"\0\0\1\0"
START_KEYSTROKES = 1_000
PROBES = 500  # enough to include a compaction
NEW_EDITORS = 50


class Client:
    """Both ends of a WebSocket: ASGI for Calliope, and a channel for pycrdt-websocket. It applies what it receives."""

    path = "paper"

    def __init__(self, *, watches: bool = True) -> None:
        self.outbox, self.has_received, self.watches = asyncio.Queue(), asyncio.Event(), watches
        self.doc = Doc()
        self.text = self.doc.get("text", type=Text)

    async def send(self, message: bytes) -> None:
        if message[:2] in (b"\0\1", b"\0\2"):
            if self.watches:
                self.doc.apply_update(read_message(message[2:]))
            self.has_received.set()

    def __aiter__(self):
        return self

    async def __anext__(self) -> bytes:
        return await self.outbox.get()

    async def exchange(self, message: bytes) -> None:
        self.has_received.clear()
        self.outbox.put_nowait(message)
        await self.has_received.wait()

    async def until(self, state: bytes, length: int) -> None:
        while (self.doc.get_state(), len(self.text)) != (state, length):
            await self.has_received.wait()
            self.has_received.clear()


@asynccontextmanager
async def running(serve, clients):
    tasks = [asyncio.create_task(serve(client)) for client in clients]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


def documents_at(path: Path) -> Documents:
    return Documents(lambda: Journal.open(path), access=lambda scope, name: "write")


async def connect(documents: Documents, client: Client) -> None:
    async def receive():
        return opening.pop() if opening else {"type": "websocket.receive", "bytes": await anext(client)}

    opening, scope = [{"type": "websocket.connect"}], {"type": "websocket", "path": "/paper", "headers": []}
    await documents(scope, receive, lambda event: client.send(event.get("bytes", b"")))


@asynccontextmanager
async def calliope(path: Path, *clients: Client):
    documents = documents_at(path)

    async def stored(count):
        """The watcher has seen the keystrokes, so they are stored."""

    async with documents.running(), running(partial(connect, documents), clients):
        yield stored


@asynccontextmanager
async def pycrdt_websocket(path: Path, *clients: Client):
    written, has_written = 0, asyncio.Event()

    class Store(import_module("pycrdt.store").SQLiteYStore):
        db_path = str(path)

        async def write(self, data):
            nonlocal written
            await super().write(data)
            written += 1
            has_written.set()

    async def stored(count):
        while written < count:
            await has_written.wait()
            has_written.clear()

    doc, existed = Doc(), path.exists()  # noqa: ASYNC240
    async with Store("paper") as store:
        if existed:
            await store.apply_updates(doc)
        async with import_module("pycrdt.websocket").YRoom(ystore=store, ydoc=doc) as room:
            await room.ydoc_observed.wait()
            async with running(room.serve, clients):
                yield stored


def keystrokes(edits) -> tuple[list[tuple[bytes, bytes, int]], str]:
    """Return for each edit its message, the state vector and the length after it; and the final text."""
    doc, updates, made = Doc(client_id=3_000_000_000), [], []  # Yjs draws ids of 32 bits
    text = doc.get("text", type=Text)
    doc.observe(lambda event: updates.append(event.update))
    for position, deleted, inserted in edits:
        if not inserted.isascii():
            raise SystemExit("the trace must be ASCII, because pycrdt counts bytes")
        with doc.transaction():
            del text[position : position + deleted]
            text.insert(position, inserted)
        if updates:
            made.append((create_update_message(updates.pop()), doc.get_state(), len(text)))
    return made, str(text)


async def measured(server, path: Path, typed, end: str, burst: int) -> tuple[float, float, float, float]:
    """Return CPU microseconds and milliseconds for a keystroke, milliseconds to load, and bytes on disk."""
    writer, watcher, newcomer = Client(watches=False), Client(), Client()
    async with server(path, writer, watcher) as stored:
        watcher.outbox.put_nowait(ASK_FOR_ALL)
        await watcher.has_received.wait()
        began, cpu_began = time.perf_counter(), time.process_time()
        for start in range(0, len(typed), burst):
            sent = typed[start : start + burst]
            for message, _, _ in sent:
                writer.outbox.put_nowait(message)
            await watcher.until(*sent[-1][1:])
            await stored(start + len(sent))
        seconds, cpu_seconds = time.perf_counter() - began, time.process_time() - cpu_began
    size = sum(file.stat().st_size for file in path.parent.iterdir())
    began = time.perf_counter()
    async with server(path, newcomer):
        newcomer.outbox.put_nowait(ASK_FOR_ALL)
        await newcomer.has_received.wait()
        loading = time.perf_counter() - began
    if not str(watcher.text) == str(newcomer.text) == end:
        raise AssertionError(f"{server.__name__} ends with another text than the trace")
    return cpu_seconds / len(typed) * 1e6, seconds / len(typed) * 1e3, loading * 1e3, size


def changes_of(content: bytes, count: int, change) -> list[bytes]:
    """Return the messages of a new editor that repeats a change."""
    doc, messages = Doc(), []
    doc.apply_update(content)
    doc.observe(lambda event: messages.append(create_update_message(event.update)))
    for _ in range(count):
        with doc.transaction():
            change(doc)
    return messages


def press_key(doc) -> None:
    doc.get("text", type=Text).insert(0, "a")


def add_paragraph(doc) -> None:
    doc.get("prose", type=XmlFragment).children.append(XmlElement("paragraph", None, [XmlText("a")]))


async def probed(path: Path) -> dict[str, float]:
    """Return the CPU microseconds of the server for single actions in a stored document."""
    documents, writer, costs = documents_at(path), Client(watches=False), {}
    serve = partial(connect, documents)

    async def visit(key):
        async with running(serve, [newcomer := Client(watches=False)]):
            await newcomer.exchange(ASK_FOR_ALL)
            newcomer.outbox.put_nowait(answer)
            await newcomer.exchange(key)

    async with documents.running(), running(serve, [writer]):
        await writer.exchange(ASK_FOR_ALL)
        doc = await documents.read("paper")
        content, answer = doc.get_update(), b"\0\1" + write_message(doc.get_update(doc.get_state()))
        first_keys = [changes_of(content, 1, press_key)[0] for _ in range(NEW_EDITORS)]
        for title, act, messages in (
            ("A key on its own", writer.exchange, changes_of(content, PROBES, press_key)),
            ("A connection: a new editor gets the document, answers, and presses a key", visit, first_keys),
            ("A paragraph", writer.exchange, changes_of(content, PROBES, add_paragraph)),
        ):
            began = time.process_time()
            for message in messages:
                await act(message)
            costs[title] = (time.process_time() - began) / len(messages) * 1e6
    return costs


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.documents", description=__doc__)
    parser.add_argument("--trace", type=Path, help="a recorded session of one writer; default: a generated one")
    parser.add_argument("--edits", type=int, help="replay only this many edits")
    parser.add_argument("--burst", type=int, default=20, help="keystrokes that are sent at once; default: 20")
    parser.add_argument("--directory", type=Path, help="directory for temporary files; its disk is measured")
    parser.add_argument("--alone", action="store_true", help="leave out pycrdt-websocket")
    options = parser.parse_args(arguments)
    trace = read(options.trace) if options.trace else generated(options.edits or 10_000)
    if trace.writers != 1:
        parser.error(f"the trace must have one writer, not {trace.writers}")
    typed, end = keystrokes(trace.edits[: options.edits])
    if options.edits is None and end != trace.end:
        raise AssertionError("the keystrokes do not lead to the recorded text")
    servers = {"calliope: Documents": calliope}
    if not find_spec("pycrdt.websocket"):
        print("pycrdt-websocket is left out: install the extra `bench`")
    elif not options.alone:
        servers["pycrdt-websocket, SQLite store"] = pycrdt_websocket
    with TemporaryDirectory(dir=options.directory) as folder:
        path, start = Path(folder, "paper.db"), keystrokes(trace.edits[: options.edits][:START_KEYSTROKES])
        asyncio.run(measured(calliope, path, *start, options.burst))
        at_start = asyncio.run(probed(path))
    figures = {}
    for name, server in servers.items():
        with TemporaryDirectory(dir=options.directory) as folder:
            figures[name] = asyncio.run(measured(server, Path(folder, "paper.db"), typed, end, options.burst))
            if server is calliope:
                at_end = asyncio.run(probed(Path(folder, "paper.db")))
    titles = (
        ("A keystroke, stored and shown to a second client", CPU),
        ("The same, in elapsed time", MILLISECONDS),
        ("Opening the store and loading the document into a client", MILLISECONDS),
        ("Size on disk", BYTES),
    )
    note = f"{len(typed):,} keystrokes in bursts of {options.burst}; the final {len(end):,} characters are checked."
    for index, (title, unit) in enumerate(titles):
        (first, ours), *others = [(name, each[index]) for name, each in figures.items()]
        rows = [Row(first, (ours,)), *[Row(name, (each,), (unit.advantage(ours, each),)) for name, each in others]]
        show(Table(title, unit, tuple(rows), note))
    for title, cost in at_end.items():
        rows = [Row("at the end", (cost,)), Row("at the start", (at_start[title],), (at_start[title] / cost,))]
        show(Table(title, CPU, tuple(rows), f"The start is after {len(start[0]):,} keystrokes."))
    return 0


if __name__ == "__main__":
    sys.exit(main())
