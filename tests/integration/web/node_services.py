"""One shared node and a feed of the application's own, in each framework. FRAMEWORK chooses one."""

import os
import signal
from functools import partial
from importlib import import_module

from calliope import Journal, UntypedEvent
from calliope.web import feed, javascript_client, lifespan, mounted
from crdts import GCounter
from replication.asgi import SharedNode

TOKEN = "0123456789abcdef0123456789abcdef"

URL = os.environ.get("JOURNAL", "unused.db")
FEEDS_MAX = int(os.environ.get("FEEDS_MAX", "256"))
shared = SharedNode(
    URL, replica_id="web", token=b"" if os.environ.get("NO_TOKEN") else TOKEN.encode(), feeds_max=FEEDS_MAX
)
opened = {}


@lifespan
async def running(app):
    async with Journal.open(URL) as opened["journal"], shared.running():
        yield


def orders(request):
    return feed(request, partial(opened["journal"].live_records, prefix="orders", event_type=UntypedEvent))


def visits(request):
    return feed(request, shared.replicator.updates("visits"), data=lambda update: update.value, restarts=True)


async def visit(request_id):
    await shared.replicator.update("visits", GCounter, lambda counter: counter.increment(), request_id=request_id)
    return {"visits": (await shared.replicator.get("visits", GCounter)).value, "pid": os.getpid()}


def with_fastapi():
    fastapi = import_module("fastapi")
    app = fastapi.FastAPI(lifespan=running)
    app.mount("/admin/calliope", shared)
    app.add_route("/client.js", javascript_client)
    app.post("/visit/{request_id}")(visit)

    @app.get("/orders")
    async def _orders(request: fastapi.Request):
        return orders(request)

    @app.get("/visits")
    async def _visits(request: fastapi.Request):
        return visits(request)

    @app.post("/fork")
    async def _fork():
        if not os.fork():  # as the child of a process pool, which outlives a worker that is killed
            signal.pause()
            os._exit(0)

    @app.get("/")
    async def _page():
        return fastapi.responses.HTMLResponse("<title>shop</title>")

    return app


def with_litestar():
    litestar = import_module("litestar")
    stream, types = litestar.response.Stream, litestar.types

    @litestar.asgi("/admin/calliope", is_mount=True, copy_scope=True)
    async def _node(scope: types.Scope, receive: types.Receive, send: types.Send) -> None:
        await shared(scope, receive, send)

    @litestar.post("/visit/{request_id:str}")
    async def _visit(request_id: litestar.params.FromPath[str]) -> dict:
        return await visit(request_id)

    @litestar.get("/orders")
    async def _orders(request: litestar.Request) -> stream:
        return orders(request)

    @litestar.get("/visits")
    async def _visits(request: litestar.Request) -> stream:
        return visits(request)

    @litestar.get("/client.js")
    async def _client(request: litestar.Request) -> stream:
        return await javascript_client(request)

    return litestar.Litestar([_node, _visit, _orders, _visits, _client], lifespan=[running])


urlpatterns = []


def with_django():
    import_module("django.conf").settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="none")
    path, answer = import_module("django.urls").path, import_module("django.http").JsonResponse

    async def _visit(request, request_id):
        return answer(await visit(request_id))

    async def _orders(request):
        return orders(request)

    def _visits(request):  # Django runs this view in a thread
        return visits(request)

    urlpatterns.extend([path("visit/<request_id>", _visit), path("orders", _orders), path("visits", _visits)])
    urlpatterns.append(path("client.js", javascript_client))
    django = import_module("django.core.asgi").get_asgi_application()
    return mounted(django, {"/admin/calliope": shared}, lifespan=running)


if "FRAMEWORK" in os.environ:
    app = {"fastapi": with_fastapi, "litestar": with_litestar, "django": with_django}[os.environ["FRAMEWORK"]]()
