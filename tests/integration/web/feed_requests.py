"""A request for a feed."""

from starlette.requests import Request


def request(last: str | None = None) -> Request:
    return Request({"type": "http", "headers": [] if last is None else [(b"last-event-id", last.encode())]})
