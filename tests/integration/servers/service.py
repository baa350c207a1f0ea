"""A service with a feed and a part that fails on request, and a shared application behind `GZipMiddleware`."""

import os
from pathlib import Path

from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.responses import Response
from starlette.routing import Mount, Route

from calliope import Journal, UntypedEvent
from calliope.runtime.background_tasks import owned
from calliope.web import feed, lifespan
from tests.integration.web.echo_service import shared


@lifespan
async def running(app):
    async def part():
        if "FAILS_AT_ONCE" not in os.environ:
            await app.state.journal.event_stream("faults", UntypedEvent).live_query().run_first()
        raise OSError("this part fails")

    try:
        async with Journal.open("memory://") as app.state.journal, owned(part):
            yield
    finally:
        Path(os.environ["FOLDER"], "closed").touch()  # noqa: ASYNC240 - an empty file


async def items(request):
    stream = request.app.state.journal.event_stream(request.path_params["stream"], UntypedEvent)
    if request.method == "GET":
        return feed(request, stream.live_records)
    await stream.persist(UntypedEvent("Added", {"sku": "tea"}))
    return Response()


app = Starlette(routes=[Route("/{stream}", items, methods=["GET", "POST"])], lifespan=running)
compressing = Starlette(routes=[Mount("/a", shared)], lifespan=shared.running, middleware=[Middleware(GZipMiddleware)])
