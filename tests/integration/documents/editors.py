"""An editor that speaks y-websocket, to an ASGI application in this process or over a real WebSocket."""

import json
import math
from contextlib import asynccontextmanager
from urllib.parse import quote

import aiohttp
import anyio
import pycrdt
from pycrdt import Doc, Text

from calliope import Journal
from calliope.runtime.background_tasks import owned
from calliope.web.documents import Documents
from calliope.web.documents.encoding import block

PATIENCE_SECONDS = 60.0


def framed(head: bytes, content: bytes) -> bytes:
    return head + pycrdt.write_message(content)


class Editor:
    def __init__(self, send, receive):
        self.send, self._receive = send, receive
        self.doc = Doc()
        self.present, self.denials, self.received = {}, [], []
        self.code, self.is_synced = None, False
        self._updates = []

    @property
    def text(self) -> str:
        return str(self.doc.get("text", type=Text))

    async def type(self, letters: str) -> None:
        updates, text = [], self.doc.get("text", type=Text)
        subscription = self.doc.observe(lambda event: updates.append(event.update))
        text.insert(len(text), letters)
        self.doc.unobserve(subscription)
        self._updates += updates
        await self.send(framed(b"\0\2", updates[0]))

    async def show(self, client: int, clock: int, state: object) -> None:
        numbers = pycrdt.write_var_uint(client) + pycrdt.write_var_uint(clock)
        await self.send(framed(b"\1", framed(b"\1" + numbers, json.dumps(state).encode())))

    async def sync(self) -> None:
        self.is_synced = False
        await self.send(framed(b"\0\0", self.doc.get_state()))
        await self.receive_until(lambda: self.is_synced or self.code)

    async def closed(self) -> int:
        await self.receive_until(lambda: self.code)
        return self.code

    async def receive_until(self, condition) -> None:
        with anyio.fail_after(PATIENCE_SECONDS):
            while not condition():
                assert self.code is None
                await self._take(await self._receive())

    async def _take(self, data: bytes | int) -> None:
        self.received.append(data)
        if isinstance(data, int):
            self.code = data
        elif data[:2] == b"\0\0":
            await self.send(framed(b"\0\1", self.doc.get_update(pycrdt.read_message(data[2:]))))
        elif data[0] == 0:  # a `Doc` that gets updates out of order loses letters
            self._updates = [pycrdt.merge_updates(*self._updates, pycrdt.read_message(data[2:]))]
            self.doc = Doc(client_id=self.doc.client_id)
            self.doc.apply_update(self._updates[0])
            self.is_synced |= data[1] == 1
        elif data[0] == 2:
            self.denials.append(pycrdt.read_message(data[2:]))
        else:
            decoder = pycrdt.Decoder(pycrdt.read_message(data[1:]))
            for _ in range(decoder.read_var_uint()):
                client, _, state = decoder.read_var_uint(), decoder.read_var_uint(), decoder.read_var_string()
                self.present[client] = json.loads(state)
            self.present = {client: state for client, state in self.present.items() if state is not None}


@asynccontextmanager
async def editor(application, name="plan", *, user="write", origin=None, raw_name=None, buffer=math.inf):
    """Yield an editor that has synchronised, or whose connection was closed. The query of its scope is `user`."""
    to_server, from_client = anyio.create_memory_object_stream(math.inf)
    to_client, from_server = anyio.create_memory_object_stream(buffer)
    raw = "/" + (quote(name, safe="") if raw_name is None else raw_name)
    headers = [(b"host", b"notes.test"), *([(b"origin", origin.encode())] if origin else [])]
    scope = {"type": "websocket", "path": f"/{name}", "raw_path": raw.encode(), "headers": headers}
    scope["query_string"], has_ended = user.encode(), anyio.Event()

    async def sent(event):
        if event["type"] != "websocket.accept":
            await to_client.send(event.get("bytes") or event.get("code", 403))

    async def send(data):
        await to_server.send({"type": "websocket.receive", "text" if isinstance(data, str) else "bytes": data})

    async def serve():
        await application(scope, from_client.receive, sent)
        has_ended.set()

    with to_server, from_client, to_client, from_server:
        to_server.send_nowait({"type": "websocket.connect"})
        async with owned(serve):
            made = Editor(send, from_server.receive)
            await made.sync()
            yield made
            to_server.send_nowait({"type": "websocket.disconnect"})
            await has_ended.wait()


@asynccontextmanager
async def remote_editor(url: str, **options):
    async with aiohttp.ClientSession() as session, session.ws_connect(url, max_msg_size=0, **options) as socket:

        async def receive():
            message = await socket.receive()
            return message.data if message.type in (aiohttp.WSMsgType.BINARY, aiohttp.WSMsgType.CLOSE) else 1006

        async def send(data):
            if not socket.closed:
                await socket.send_bytes(data)

        made = Editor(send, receive)
        await made.sync()
        yield made


async def text_of(documents, name="plan", version=None) -> str:
    return str((await documents.read(name, version)).get("text", type=Text))


async def append(documents, letters: str, name="plan") -> None:
    async with documents.edit(name) as doc:
        text = doc.get("text", type=Text)
        text += letters


async def take(notes, update):
    async with notes.edit("plan") as doc:
        doc.apply_update(update)


def embed(value: bytes) -> bytes:
    return b"\1\1\7\0\5\1\4text" + block(value) + b"\0"


def as_asked(scope, name):
    return scope["query_string"].decode() or None


@asynccontextmanager
async def running(url="memory://", access=as_asked, **options):
    documents = Documents(lambda: Journal.open(url, durability="relaxed"), access=access, **options)
    async with documents.running():
        yield documents
