"""The streaming response of the framework that a request belongs to.

Each framework accepts only its own class of response. Its module is looked up when a request needs it.
"""

from collections.abc import AsyncIterator
from importlib import import_module
from typing import Any

from calliope.web.protocol import Scope

_RESPONSES = {
    "starlette": ("starlette.responses", "StreamingResponse", "status_code"),
    "litestar": ("litestar.response", "Stream", "status_code"),
    "django": ("django.http", "StreamingHttpResponse", "status"),
}
"""For each framework: the module and the class of its response, and the name of the argument for the status."""


def scope_of(request: object) -> Scope:
    """Return the ASGI scope of a request.

    Raises:
        TypeError: the request belongs to no known framework, or to a WSGI server.
    """
    framework_of(request)
    scope: Scope | None = getattr(request, "scope", None)
    if scope is None:
        raise TypeError(f"a feed needs an ASGI server such as uvicorn, but {request!r:.100} did not come from one")
    return scope


def streaming_response(request: object, status: int, headers: dict[str, str], body: AsyncIterator[bytes]) -> Any:
    """Return what a handler of this request returns to stream a body."""
    framework = framework_of(request)
    module, name, status_argument = _RESPONSES[framework]
    arguments: dict[str, Any] = {"headers": headers, status_argument: status}
    return getattr(import_module(module), name)(body, **arguments)


def framework_of(request: object) -> str:
    """Return the name of the package that a request belongs to."""
    for each in type(request).__mro__:
        if (package := each.__module__.partition(".")[0]) in _RESPONSES:
            return package
    raise TypeError(f"expected a request of FastAPI, Starlette, Litestar or Django, not {request!r:.100}")
