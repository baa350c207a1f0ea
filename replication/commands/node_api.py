"""`NodeApi`: how commands call a running node over its HTTP API."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from urllib.parse import urlsplit

import aiohttp
import anyio
import click
import msgspec

from calliope.errors import CalliopeError
from replication.addresses import parsed
from replication.commands.credentials import token_to_send
from replication.commands.journals import check_is_no_file, checked_arguments
from replication.commands.node import HTTP_ADDRESS
from replication.commands.output import progress, safe
from replication.commands.own_token import with_own_token

Answer = dict[str, Any]

ANSWER_SECONDS = 15.0
"""How long all answers of the node may take together."""


class NotThereError(CalliopeError):
    """The requested resource does not exist."""


def token_option[F: Callable[..., Any]](command: F) -> F:
    """Add the option `--token-file` to a command."""
    what = "Contains the token that clients of the node's HTTP API must send."
    return click.option("--token-file", metavar="FILE", help=what)(command)


def node_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options `--node` and `--token-file` to a command."""
    what = f"The HTTP API of a running node. [default: http://{HTTP_ADDRESS}]"
    return click.option("--node", "url", metavar="URL", help=what)(token_option(command))


class NodeApi:
    """The node that the options of a command name.

    Attributes:
        url: where it serves its API, without a slash at the end.
    """

    def __init__(self, url: str | None, token_file: str | None) -> None:
        with checked_arguments():
            url = checked_url(HTTP_ADDRESS if url is None else url)
            self.url, token = with_own_token(url) if token_file is None else (url, token_to_send(token_file))
        self._headers = {} if token is None else {"Authorization": f"Bearer {token}"}

    def call(
        self, method: str, path: str, *, body: Answer | None = None, seconds: float | None = ANSWER_SECONDS
    ) -> Answer:
        """Return the answer to one request, or raise `CalliopeError`."""
        return self.ask(partial(answer_of, url=self.url + path, method=method, body=body), seconds)

    def ask(self, requests: Callable[[aiohttp.ClientSession], Awaitable[Answer]], seconds: float | None) -> Answer:
        """Return the result of a function that makes requests, or raise `CalliopeError`."""

        async def run() -> Answer:
            with anyio.fail_after(seconds):
                async with aiohttp.ClientSession(headers=self._headers, timeout=aiohttp.ClientTimeout()) as session:
                    return await requests(session)

        progress.show("asking the node")
        try:
            return anyio.run(run)
        except TimeoutError:
            raise CalliopeError(
                f"{self.url} did not answer" + (f" within {seconds:g} seconds" if seconds else "")
            ) from None
        except (aiohttp.ClientError, ValueError, OSError) as error:
            raise CalliopeError(f"{self.url} does not answer: {str(error) or type(error).__name__}") from None


def checked_url(text: str) -> str:
    """Return the URL of a node's HTTP API, without a slash at the end.

    Raises:
        ValueError: the text is not such a URL.
    """
    check_is_no_file(text, "Name the HTTP API of a running node; `calliope streams` and `calliope ui` show a journal")
    url = f"http://{text}" if "://" not in text else text
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        parts, port = urlsplit(""), None
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.query or parts.fragment:
        shown = safe(url).removeprefix("" if "://" in text else "http://")
        raise ValueError(f"URL must be that of a node, such as http://{HTTP_ADDRESS}, not {shown!r:.100}")
    if port is None and "://" not in text and not parts.path:
        url = f"{url}:{parsed(HTTP_ADDRESS)[1]}"
    return url.rstrip("/")


async def answer_of(
    session: aiohttp.ClientSession, url: str, method: str = "GET", body: Answer | None = None, **parameters: str
) -> Answer:
    """Return the answer to a request. Raise `CalliopeError` for a refusal, except for that of a health check."""
    async with session.request(method, url, params=parameters, json=body) as response:
        try:
            answer = msgspec.json.decode(await response.read(), type=dict[str, Any])
        except msgspec.DecodeError:
            raise CalliopeError(f"{url} is not a node: it answered {response.status} without JSON") from None
        is_unhealthy = response.status == 503 and "status" in answer
        if response.status != 200 and not is_unhealthy:
            reason = f"{url} answered {response.status}: {answer.get('error')}"
            if response.status == 401:
                reason += "; name a file with a valid token in --token-file"
            raise NotThereError(reason) if response.status == 404 else CalliopeError(reason)
        return answer
