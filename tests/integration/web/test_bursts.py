"""More calls and requests at once than a worker has file descriptors."""

import asyncio
import os
import resource
from contextlib import ExitStack, asynccontextmanager, contextmanager

import anyio
import pytest
from aiohttp import web
from anyio.from_thread import start_blocking_portal

from calliope import JournalBusyError
from crdts import GCounter
from replication.asgi import SharedApplication, SharedReplicator, connecting
from tests.integration.web.shared_workers import TOKEN
from tests.integration.web.shared_workers import folder as folder
from tests.integration.web.shared_workers import shared as shared

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

BURST = 200


@contextmanager
def few_descriptors():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        highest = max(map(int, os.listdir("/dev/fd")))
        while (gap := os.open(os.devnull, os.O_RDONLY)) < highest:  # earlier tests can leave many free numbers
            stack.callback(os.close, gap)
        os.close(gap)
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        resource.setrlimit(resource.RLIMIT_NOFILE, (highest + 150, limits[1]))
        with anyio.fail_after(60):
            yield


@contextmanager
def no_descriptors():
    with few_descriptors():
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
        yield


async def answer_of(application, kind, path):
    """Return the messages of the answer. The client stays until the application has ended it."""
    headers = [(b"host", b"localhost"), (b"authorization", b"Bearer " + TOKEN)]
    scope = {"type": kind, "method": "GET", "path": path, "raw_path": path.encode(), "headers": headers}
    received, sent = asyncio.Queue(), []
    received.put_nowait({"type": "http.request" if kind == "http" else "websocket.connect"})

    async def send(message):
        sent.append(message)

    await application(scope | {"extensions": {"websocket.http.response": {}}}, received.get, send)
    return sent


@asynccontextmanager
async def reading_a_file():
    async def greet(request):
        os.close(os.open(os.devnull, os.O_RDONLY))
        if "Upgrade" not in request.headers:
            return web.Response()
        await (socket := web.WebSocketResponse()).prepare(request)
        await socket.send_str("hello")
        return socket

    application = web.Application()
    application.router.add_get("/", greet)
    yield application


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr(connecting, "DESCRIPTOR_SECONDS", 60)


async def test_a_burst_of_calls_ends(shared):
    keys = shared.replicator
    await keys.update("visits", GCounter, GCounter.increment)
    with few_descriptors():
        values = await asyncio.gather(*(keys.get("visits", GCounter) for _ in range(BURST)))
    assert [each.value for each in values] == [1] * BURST


@pytest.mark.usefixtures("patient")
async def test_a_burst_of_requests_leaves_the_node_its_descriptors(shared):
    with few_descriptors():
        answers = await asyncio.gather(*(answer_of(shared, "http", "/keys") for _ in range(BURST)))
    assert {each[0]["status"] for each in answers} == {200}


@pytest.mark.usefixtures("patient", "folder")
@pytest.mark.parametrize("is_serving", [True, False])
async def test_a_burst_of_websockets_ends(is_serving):
    application = SharedApplication("greeter", reading_a_file)
    with ExitStack() as stack:
        if not is_serving:
            portal = stack.enter_context(start_blocking_portal())
            stack.enter_context(
                portal.wrap_async_context_manager(SharedApplication("greeter", reading_a_file).running())
            )
        async with application.running():
            with few_descriptors():
                answers = await asyncio.gather(*(answer_of(application, "websocket", "/") for _ in range(BURST)))
    assert {each[1].get("text") for each in answers} == {"hello"}


@pytest.mark.usefixtures("folder")
@pytest.mark.parametrize("kind", ["http", "websocket"])
async def test_a_request_that_gets_no_descriptor_is_refused_and_frees_that_of_its_client(kind, monkeypatch):
    monkeypatch.setattr(connecting, "DESCRIPTOR_SECONDS", 0)
    async with (application := SharedApplication("greeter", reading_a_file)).running():
        await answer_of(application, kind, "/")
        with no_descriptors():
            start, body = await answer_of(application, kind, "/")
    assert (start["status"], b"too many open connections" in body["body"]) == (503, True)
    assert ((b"connection", b"close") in start["headers"]) == (kind == "http")


async def test_a_call_that_gets_no_descriptor_says_so(tmp_path, monkeypatch):
    monkeypatch.setattr(connecting, "DESCRIPTOR_SECONDS", 0)
    with pytest.raises(JournalBusyError, match="no free file descriptor"), no_descriptors():
        await SharedReplicator(lambda: tmp_path / "keys", "shop").find("cart")
