"""Feeds pass through compressing middleware, and what cannot work is named."""

import io
import sys
from contextlib import nullcontext
from types import ModuleType

import aiohttp
import django
import pytest
from django.conf import settings
from django.core.handlers.asgi import ASGIRequest
from django.middleware.gzip import GZipMiddleware

from calliope import Source
from calliope.web import feed, lifespan, mounted
from tests.helpers.asgi_server import uvicorn

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
def django_request():
    before, settings._wrapped = settings._wrapped, django.conf.UserSettingsHolder(django.conf.global_settings)
    scope = {"type": "http", "method": "GET", "path": "/", "headers": [(b"accept-encoding", b"gzip")]}
    yield ASGIRequest(scope, io.BytesIO())
    settings._wrapped = before


async def test_django_does_not_compress_a_feed(django_request):
    response = feed(django_request, Source.single("tea"), restarts=True)
    response = GZipMiddleware(lambda _: response)(django_request)
    assert b'data: "tea"\n\n' in [part async for part in response]


@pytest.mark.slow
async def test_starlette_does_not_compress_the_feeds_of_a_shared_application():
    with uvicorn("tests.integration.servers.service:compressing") as server:
        async with aiohttp.ClientSession(auto_decompress=False) as client:
            for kind in ("text/event-stream", "application/x-ndjson"):
                async with client.get(f"{server.url}/a/stream", params={"type": kind}) as answer:
                    assert answer.headers["Content-Encoding"] == "identity"
                    assert await answer.content.readline() == b"first\n"


@pytest.mark.parametrize(
    ("version", "limit", "outcome"),
    [
        ("4.2", None, pytest.raises(RuntimeError, match=r"needs Django 5\.2 or newer, not 4\.2")),
        ("4.2", 1, pytest.warns(RuntimeWarning, match=r"not 4\.2")),
        ("5.1", None, pytest.warns(RuntimeWarning, match=r"not 5\.1")),
        ("5.2", None, nullcontext()),
    ],
)
async def test_an_older_django_is_named(django_request, monkeypatch, version, limit, outcome):
    monkeypatch.setattr(django, "__version__", version)
    monkeypatch.setattr(django, "VERSION", (*map(int, version.split(".")), 0, "final", 0))
    with outcome:
        feed(django_request, Source.single("tea"), restarts=True, limit=limit)


async def running(_):
    yield


def test_a_lifespan_under_daphne_gets_a_warning(monkeypatch, caplog):
    lifespan(running)
    monkeypatch.setitem(sys.modules, "daphne.cli", ModuleType("daphne.cli"))
    lifespan(running)
    assert [message.partition(";")[0] for message in caplog.messages] == [
        "daphne runs no lifespan, so running will not start"
    ]


@pytest.mark.parametrize(("first", "warnings"), [("lifespan", 0), ("http", 1)])
async def test_a_request_before_the_lifespan_gets_one_warning(caplog, first, warnings):
    async def nothing(*_):
        pass

    application = mounted(nothing, lifespan=lifespan(running))
    for kind in (first, "http"):
        await application({"type": kind, "path": "/"}, nothing, nothing)
    assert caplog.text.count("the lifespan of this application has not run") == warnings
