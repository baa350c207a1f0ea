"""Other work in the measuring process: a web server, a task that computes, and a thread that computes.

Each load is a block. It yields a counter of its work, and ends after some seconds, so a starved call ends too.
"""

import asyncio
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass

from aiohttp import web

CLIENTS = 4

_ASKING = """
import selectors, socket, sys, time
port, count, seconds = sys.argv[1:]
request, selector = b"GET / HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n", selectors.DefaultSelector()
for _ in range(int(count)):
    selector.register(connection := socket.create_connection(("127.0.0.1", int(port))), selectors.EVENT_READ)
    connection.send(request)
print(flush=True)
end = time.monotonic() + float(seconds)
while time.monotonic() < end:
    for key, _ in selector.select(0.1):
        if key.fileobj.recv(65536).endswith(b"]"):
            key.fileobj.send(request)
"""


@dataclass
class Work:
    """How many pieces of work a load has done, and until when it goes on."""

    until: float
    count: int = 0

    @property
    def goes_on(self) -> bool:
        """Whether the load still runs."""
        return time.perf_counter() < self.until

    def do_piece(self) -> list[dict[str, object]]:
        """Compute for about half a millisecond."""
        self.count += 1
        return [{"id": number, "name": f"item {number}".title()} for number in range(1_500)]


Load = Callable[[float], AbstractAsyncContextManager[Work]]


@asynccontextmanager
async def nothing(seconds: float) -> AsyncIterator[Work]:
    """Leave the process idle."""
    yield Work(time.perf_counter() + seconds)


@asynccontextmanager
async def web_server(seconds: float) -> AsyncIterator[Work]:
    """Serve a page, which takes a piece of work, to clients in another process that ask without a pause."""

    async def page(_: web.Request) -> web.Response:
        return web.json_response(work.do_piece()[:5])

    work, application = Work(0), web.Application()
    application.router.add_get("/", page)
    await (runner := web.AppRunner(application, access_log=None)).setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    arguments = map(str, (runner.addresses[0][1], CLIENTS, seconds))
    clients = await asyncio.create_subprocess_exec(
        sys.executable, "-S", "-c", _ASKING, *arguments, stdout=subprocess.PIPE
    )
    try:
        await clients.stdout.readline()
        work.until = time.perf_counter() + seconds
        yield work
    finally:
        if clients.returncode is None:
            clients.kill()
        await clients.wait()
        await runner.cleanup()


@asynccontextmanager
async def computing_task(seconds: float) -> AsyncIterator[Work]:
    """Compute in the event loop, and yield after every second piece."""

    async def compute() -> None:
        while work.goes_on:
            work.do_piece()
            work.do_piece()
            await asyncio.sleep(0)

    work = Work(time.perf_counter() + seconds)
    task = asyncio.create_task(compute())
    try:
        yield work
    finally:
        work.until = 0
        await task


@asynccontextmanager
async def computing_thread(seconds: float) -> AsyncIterator[Work]:
    """Compute in another thread, as a `def` endpoint or a view of Django does."""

    def compute() -> None:
        while work.goes_on:
            work.do_piece()

    work = Work(time.perf_counter() + seconds)
    (thread := threading.Thread(target=compute)).start()
    try:
        yield work
    finally:
        work.until = 0
        thread.join()


LOADS: dict[str, Load] = {"web server": web_server, "task": computing_task, "thread": computing_thread}
