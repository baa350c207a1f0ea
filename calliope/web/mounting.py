"""`mounted`: gives a lifespan and mounted applications to an ASGI application that has neither, such as Django's."""

import traceback
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any

from calliope.web.protocol import Application, Receive, Scope, Send, path_below_mount
from calliope.web.unsupported import warn_of_missing_lifespan


def mounted(
    application: Callable[..., Any],
    mounts: Mapping[str, Application] | None = None,
    *,
    lifespan: Callable[[Any], AbstractAsyncContextManager[Any]],
) -> Application:
    """Return an ASGI application that runs a lifespan, and passes each request to a mount or to `application`.

    Args:
        application: receives all requests that no mount receives. Its own lifespan does not run.
        mounts: applications by their prefix, such as "/calliope". The middleware of `application` does not apply.
        lifespan: is called with `application`. If it yields a mapping, requests find it in `scope["state"]`.

    Raises:
        ValueError: a prefix does not begin with a slash.
    """
    for prefix in mounts or {}:
        if not prefix.startswith("/"):
            raise ValueError(f"a prefix must begin with a slash, as '/calliope' does, not {prefix!r:.100}")
    longest_first = sorted((mounts or {}).items(), key=lambda mount: -len(mount[0]))
    is_first_call = True

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        nonlocal is_first_call
        if is_first_call and scope["type"] != "lifespan":
            warn_of_missing_lifespan()
        is_first_call = False
        if scope["type"] == "lifespan":
            await _live(lambda: lifespan(application), scope, receive, send)
            return
        path = path_below_mount(scope)
        for prefix, mount in longest_first:
            if f"{path}/".startswith(f"{prefix.rstrip('/')}/"):
                root = scope["path"].removesuffix(path) + prefix.rstrip("/")
                await mount({**scope, "root_path": root}, receive, send)
                return
        await application(scope, receive, send)

    return serve


async def _live(
    opened: Callable[[], AbstractAsyncContextManager[Any]], scope: Scope, receive: Receive, send: Send
) -> None:
    phase = "startup"
    await receive()
    try:
        async with opened() as state:
            if isinstance(state, Mapping):
                scope["state"].update(state)
            await send({"type": "lifespan.startup.complete"})
            phase = "shutdown"
            await receive()
    except BaseException:
        await send({"type": f"lifespan.{phase}.failed", "message": traceback.format_exc()})
        raise
    await send({"type": "lifespan.shutdown.complete"})
