"""HTTP for any subsystem: `CommandEndpoint` executes commands, `ViewEndpoint` answers queries from a view.

POST /reservations/{id}    Command-Type: reserve-product    Command-Id: any text    body: the command as JSON
200  executed, now or earlier with the same id: {"events", "version", "position", "duplicate"}
400  not a valid request; 422  rejected: {"reasons"}
409  other commands changed the aggregate at the same time, or it is not at `Expected-Version`

GET  /reservations/{id}    200 or 404; `?position=` waits until the view contains the position of a command's answer
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, fields
from decimal import Decimal
from re import sub
from typing import Any, Protocol

import msgspec
from aiohttp import web

from calliope import ExpectedVersionError, IdReusedError
from calliope.domain import (
    ConflictError,
    Executed,
    Identifier,
    Projection,
    ProjectionParkedError,
    ProjectionStoppedError,
    ProjectionTimeoutError,
    Rejection,
)
from calliope.event import definition_of

WAIT_SECONDS = 5.0
"""How long a query waits until the view reaches a position."""


class Execute(Protocol):
    """Executes a command, like `repository.execute`."""

    def __call__(
        self, stream_id: Identifier, command: Any, /, *, command_id: str, expected_version: int | None
    ) -> Awaitable[Executed[Any, Any]]: ...


@dataclass(frozen=True)
class CommandEndpoint:
    """A route for commands to one kind of aggregates.

    Attributes:
        path: the path, with `{id}` for the id of the aggregate.
        identifier: the type of the id.
        commands: the classes of the commands that clients may send.
        execute: executes a command.
    """

    path: str
    identifier: type[Identifier]
    commands: tuple[type, ...]
    execute: Execute
    method: str = "POST"

    async def answer(self, request: web.Request) -> web.Response:
        """Execute the command of a request and return the result."""
        try:
            identifier = self.identifier(request.match_info["id"])
            command = self._command_in(_header(request, "Command-Type"), await request.read())
            command_id = _header(request, "Command-Id")
            expected = request.headers.get("Expected-Version")
            expected_version = None if expected is None else _number("Expected-Version", expected)
        except (ValueError, msgspec.MsgspecError) as error:
            return answered({"error": str(error)}, status=400)
        try:
            executed = await self.execute(identifier, command, command_id=command_id, expected_version=expected_version)
        except Rejection as rejection:
            return answered({"reasons": rejection.reasons}, status=422)
        except (ConflictError, ExpectedVersionError, IdReusedError) as error:
            return answered({"error": str(error)}, status=409)
        except ValueError as error:  # for example, the command id is too long
            return answered({"error": str(error)}, status=400)
        return answered(
            {
                "events": [definition_of(type(event)).name for event in executed.events],
                "version": executed.version,
                "position": executed.position,
                "duplicate": executed.duplicate,
            }
        )

    def _command_in(self, name: str, body: bytes) -> Any:
        for command in self.commands:
            if name_of(command) == name:
                return _parsed(command, body)
        known = ", ".join(map(name_of, self.commands))
        raise ValueError(f"Command-Type must be one of {known}, not {name!r}")


@dataclass(frozen=True)
class ViewEndpoint:
    """A route for queries to a view.

    Attributes:
        path: the path, with the arguments of `find` in braces.
        result: the type of the result, for the OpenAPI document.
        find: returns the result, or None if there is none.
        projection: updates the view.
    """

    path: str
    result: Any
    find: Callable[..., Awaitable[Any]]
    projection: Projection[Any]
    method: str = "GET"

    async def answer(self, request: web.Request) -> web.Response:
        """Answer a query as soon as the view contains the requested position."""
        try:
            position = _number("position", request.query.get("position", "0"))
            await self.projection.wait_for(position, timeout=WAIT_SECONDS)
        except ValueError as error:
            return answered({"error": str(error)}, status=400)
        except (ProjectionParkedError, ProjectionStoppedError, ProjectionTimeoutError) as error:
            return answered({"error": str(error)}, status=503)
        found = await self.find(**request.match_info)
        return answered({"error": "not found"}, status=404) if found is None else answered(found)


Endpoint = CommandEndpoint | ViewEndpoint

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def application(endpoints: tuple[Endpoint, ...], allowed_origin: str) -> web.Application:
    """Return an application that serves endpoints. Pages of one other origin may use them too."""

    @web.middleware
    async def cross_origin(request: web.Request, handler: Handler) -> web.StreamResponse:
        is_preflight = request.method == "OPTIONS"
        response = web.Response(status=204) if is_preflight else await _handled(request, handler)
        response.headers["Access-Control-Allow-Origin"] = allowed_origin
        if is_preflight:
            response.headers["Access-Control-Allow-Methods"] = "GET, POST"
            response.headers["Access-Control-Allow-Headers"] = (
                "Command-Type, Command-Id, Expected-Version, Content-Type"
            )
        return response

    app = web.Application(middlewares=[cross_origin])
    for endpoint in endpoints:
        app.router.add_route(endpoint.method, endpoint.path, endpoint.answer)
    return app


async def _handled(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except web.HTTPError as refusal:  # unknown path, wrong method or too large a body
        return answered({"error": refusal.reason}, status=refusal.status)


def answered(content: object, *, status: int = 200) -> web.Response:
    """Return a JSON response. Decimals become strings."""
    return web.Response(body=msgspec.json.encode(content), status=status, content_type="application/json")


def name_of(command: type) -> str:
    """Return the name of a command class in requests: `ReserveProduct` is reserve-product."""
    return sub(r"(?<!^)(?=[A-Z])", "-", command.__name__).lower()


_JSON = msgspec.json.Decoder(float_hook=Decimal)


def _parsed(command: type, body: bytes) -> Any:
    content: Mapping[str, Any] = _JSON.decode(body or b"{}")
    if not isinstance(content, dict):
        raise ValueError(f"{name_of(command)} must be a JSON object with its fields")
    unknown = content.keys() - {field.name for field in fields(command)}
    if unknown:
        raise ValueError(f"{name_of(command)} has no {', '.join(sorted(unknown))}")
    return msgspec.convert(content, command)


def _header(request: web.Request, name: str) -> str:
    value = request.headers.get(name, "")
    if not value:
        raise ValueError(f"the header {name} is missing")
    return value


def _number(name: str, text: str) -> int:
    if not text.isascii() or not text.isdecimal() or len(text) > 18:
        raise ValueError(f"{name} must be a number, not {text!r}")
    return int(text)
