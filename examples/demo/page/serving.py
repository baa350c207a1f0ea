"""Serves the page with which a user plays with the three replicas, and carries out what the user does."""

import asyncio
import json
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import anyio
from aiohttp import web

from examples.demo.acts.quorums import CART, VISITS
from examples.demo.cluster import Cluster
from examples.demo.remote_replica import CommandFailedError, RemoteReplica, ReplicaGoneError
from examples.demo.stage import Stage
from replication.http_api.server import (
    HEADERS,
    IsBeyondLimit,
    OnAsked,
    RefusedRequestError,
    Tokens,
    answer,
    guarded,
    serving_application,
    show_file,
)

FOLDER = Path(__file__).parent
PORT = 7420

FILES = {
    "/ui": ("index.html", "text/html"),
    "/ui/demo.js": ("demo.js", "text/javascript"),
    "/ui/network.js": ("network.js", "text/javascript"),
    "/ui/demo.css": ("demo.css", "text/css"),
}

CLUSTER = web.AppKey("cluster", Cluster)

CHANGES = web.AppKey("changes", dict[str, asyncio.Task[Any]])
"""The last start or kill of each replica."""

Action = Callable[[Cluster, RemoteReplica, str], Awaitable[Any]]

ACTIONS: dict[str, Action] = {
    "visit": lambda cluster, replica, text: replica.ask("increment", key=VISITS),
    "add": lambda cluster, replica, text: replica.ask("add", key=CART, element=text),
    "remove": lambda cluster, replica, text: replica.ask("remove", key=CART, element=text),
    "sever": lambda cluster, replica, text: replica.sever(),
    "mend": lambda cluster, replica, text: replica.mend(),
    "kill": lambda cluster, replica, text: replica.kill(),
    "restart": lambda cluster, replica, text: cluster.restart(replica),
}


async def serve_page(stage: Stage) -> None:
    """Serve the page until the user presses Ctrl-C."""

    def made(on_asked: OnAsked, is_beyond_limit: IsBeyondLimit) -> web.Application:
        app = guarded(Tokens(admit_all=True), on_asked, is_beyond_limit)  # the replicas hold only made-up data
        app[CLUSTER], app[CHANGES] = stage.cluster, {}
        app.add_routes(
            [
                *(web.get(path, _show_own_file) for path in FILES),
                *(web.get(path, _lead_to_page) for path in ("/", "/ui/")),
                web.get("/ui/files/{name}", show_file),
                web.get("/ui/data/replicas", _show_replicas),
                web.post("/ui/data/replicas", _act),
            ]
        )
        return app

    async with serving_application(made, f"127.0.0.1:{stage.port}", Tokens(admit_all=True)) as url:
        stage.display.act(f"Open {url}/ui and press Ctrl-C when you have finished")
        await anyio.sleep_forever()


async def _lead_to_page(request: web.Request) -> web.Response:
    return web.Response(status=302, headers={"Location": "/ui"})


async def _show_own_file(request: web.Request) -> web.Response:
    name, kind = FILES[request.path]
    return web.Response(body=(FOLDER / name).read_bytes(), content_type=kind, charset="utf-8", headers=HEADERS)


async def _show_replicas(request: web.Request) -> web.Response:
    return answer({"replicas": [_shown(replica, request.app) for replica in request.app[CLUSTER]]})


async def _act(request: web.Request) -> web.Response:
    """Carry out an action: {"replica": "oslo", "do": "add", "text": "bread"}."""
    cluster, asked = request.app[CLUSTER], json.loads(await request.read())
    replica, action = cluster[asked["replica"]], ACTIONS[asked["do"]]
    try:
        if asked["do"] not in ("kill", "restart"):
            await action(cluster, replica, asked.get("text", ""))
        elif not _is_changing(replica, request.app) and (asked["do"] == "kill") == (replica.state in ("up", "severed")):
            # A second click must not start a second process, and a reload of the page must not interrupt the first.
            change = asyncio.ensure_future(action(cluster, replica, ""))
            request.app[CHANGES][replica.replica_id] = change
            await asyncio.shield(change)
    except (CommandFailedError, ReplicaGoneError) as error:
        raise RefusedRequestError(409, str(error)) from None
    return await _show_replicas(request)


def _is_changing(replica: RemoteReplica, app: web.Application) -> bool:
    """Return whether the process of a replica is starting or being killed."""
    change = app[CHANGES].get(replica.replica_id)
    return change is not None and not change.done()


def _shown(replica: RemoteReplica, app: web.Application) -> dict[str, Any]:
    values, operations = replica.status["values"], Counter[str]()
    for version in replica.status["versions"].values():
        for writer, count in version.items():  # a writer is "<replica id>~<incarnation>"
            operations[writer.partition("~")[0]] += count
    return {
        "name": replica.replica_id,
        "state": replica.state,
        "is_changing": _is_changing(replica, app),
        "connected": replica.status["connected"],
        "visits": values.get(VISITS, 0),
        "cart": values.get(CART, []),
        "operations": dict(operations),
    }
