"""A proxy in front of PostgreSQL that counts round trips and connections. It runs in a thread of its own."""

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from math import inf
from unittest.mock import patch
from urllib.parse import quote, urlencode

from calliope.stores.postgres.client import following
from calliope.stores.postgres.client.url import PostgresUrl


class CountingProxy:
    """Passes connections on to a server.

    Attributes:
        url: the given URL, but through the proxy and without TLS.
        trips: for each "ready for a query" of the server, the statements that it has answered, joined by "; ".
        connections: how many are open.
        most_connections: how many were open at once.
        is_silent: set it to keep statements from the server, as a pooler without a free session does.
    """

    def __init__(self, url: str) -> None:
        self.url = ""
        self.trips: list[str] = []
        self.connections = self.most_connections = 0
        self._given = PostgresUrl.parse(url)
        self.is_silent = False
        self._breaks = 0
        self._fatal: str | None = None

    @property
    def round_trips(self) -> int:
        return len(self.trips)

    def reset(self) -> None:
        """Count from now on."""
        self.trips, self.most_connections = [], self.connections

    def break_silently(self) -> None:
        """Forget the open connections, as a firewall does: each client learns of it only when it sends something."""
        self._breaks += 1

    def lose_answer_to(self, words: str) -> None:
        """Let the server run the next statement with these words, and then end its connection without the answer."""
        self._fatal = words

    async def run(self, listens: Future[None], ended: threading.Event) -> None:
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        given = {name: value for name, value in self._given.given.items() if name not in ("host", "port", "sslmode")}
        user, database = quote(given.pop("user", "")), quote(given.pop("dbname", ""))
        query = urlencode({**given, "sslmode": "disable", **self._given.ours}, quote_via=quote)
        scheme = "postgresql" + (f"+{self._given.driver}" if self._given.driver else "")
        self.url = f"{scheme}://{user}@127.0.0.1:{server.sockets[0].getsockname()[1]}/{database}?{query}"
        listens.set_result(None)
        await asyncio.to_thread(ended.wait)
        server.close()

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self.connections += 1
        self.most_connections = max(self.most_connections, self.connections)
        host, port = self._given.given["host"], self._given.given.get("port") or "5432"
        try:
            with suppress(OSError, asyncio.CancelledError):
                answers, server = await (
                    asyncio.open_unix_connection(f"{host}/.s.PGSQL.{port}")
                    if host.startswith("/")
                    else asyncio.open_connection(host, port)
                )
                asked: list[list[str]] = [[], []]  # the login is the first round trip
                both = [
                    asyncio.create_task(self._ask(requests, server, asked)),
                    asyncio.create_task(self._answer(answers, client, asked)),
                ]
                try:
                    await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    for task in both:
                        task.cancel()
                    server.close()
        finally:
            self.connections -= 1
            client.close()

    async def _ask(self, requests: asyncio.StreamReader, server: asyncio.StreamWriter, asked: list[list[str]]) -> None:
        breaks, prepared = self._breaks, {}
        with suppress(OSError, asyncio.IncompleteReadError):
            length = await requests.readexactly(4)
            server.write(length + await requests.readexactly(int.from_bytes(length) - 4))
            while True:
                message = await _message(requests)
                if breaks != self._breaks:
                    return
                if self.is_silent:
                    continue
                kind, (first, second, *_) = message[:1], [*message[5:].split(b"\0", 2), b""]
                if kind == b"P":
                    prepared[first] = second
                elif kind in (b"Q", b"B"):
                    asked[-1].append((first if kind == b"Q" else prepared.get(second, b"")).decode(errors="replace"))
                if kind in (b"Q", b"S"):
                    asked.append([])
                server.write(message)

    async def _answer(
        self, answers: asyncio.StreamReader, client: asyncio.StreamWriter, asked: list[list[str]]
    ) -> None:
        with suppress(OSError, asyncio.IncompleteReadError):
            while True:
                message = await _message(answers)
                is_fatal = self._fatal is not None and any(self._fatal in each for each in asked[0])
                if message[:1] == b"Z":
                    self.trips.append("; ".join(asked.pop(0)))
                    if is_fatal:
                        self._fatal = None
                        return
                if not is_fatal:
                    client.write(message)


async def _message(reader: asyncio.StreamReader) -> bytes:
    head = await reader.readexactly(5)
    return head + await reader.readexactly(int.from_bytes(head[1:]) - 4)


@contextmanager
def counting_proxy(url: str) -> Iterator[CountingProxy]:
    """Yield a proxy to the server of a URL. A round trip is counted before its client gets the answer.

    The periodic questions about a failover rest meanwhile, so that time does not change a count.
    """
    proxy, listens, ended = CountingProxy(url), Future[None](), threading.Event()
    thread = threading.Thread(target=lambda: asyncio.run(proxy.run(listens, ended)), name="counting-proxy")
    thread.start()
    try:
        listens.result(timeout=60)
        with patch.multiple(following, REFRESH_SECONDS=inf, TRUSTED_SECONDS=inf):
            yield proxy
    finally:
        ended.set()
        thread.join()
