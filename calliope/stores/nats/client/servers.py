"""`Servers`: logs in at one of the servers that a URL names, and checks that it can store a journal."""

import asyncio
import random
import ssl
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import nats.errors

from calliope.errors import JournalFormatError, StorageError
from calliope.stores.nats.client.address import NatsAddress
from calliope.stores.nats.client.one_connection_loop import brief_connections
from calliope.stores.nats.client.server_client import ServerClient
from calliope.stores.retry import Pauses

SERVER_VERSION_MIN = (2, 12)
"""The oldest supported server, the first one with atomic batches (ADR-50); batched reads (ADR-31) are older."""

NODES_VERSION_MIN = (2, 12, 1)
"""The oldest server for a node's journal. Version 2.12.0 does not answer when entries of other replicas are stored."""

PAYLOAD_BYTES_MIN = 1024 * 1024
"""The smallest `max_payload` of a server that can store a journal. This is the default. An account may have less."""

CONNECT_SECONDS = 5.0
"""How long one attempt to connect may take."""

CLOSE_SECONDS = 2
"""How long a connection may take to close."""

NO_GREETING = "no server greeted in time"


class _ConnectError(Exception):
    """One server cannot be used now; the text says why."""


class Servers:
    """The servers of one URL. Each attempt to connect goes to the next one.

    Args:
        address: the address of the journal.
        on_login: prepares a new client. If it fails, the next server is tried.
        on_error: is called when a client has reported an error, which is then in `last_error`.
        on_disconnect: gets each client whose connection has ended.

    Attributes:
        last_error: the text of the last error since the last login; empty if there was none.
    """

    def __init__(
        self,
        address: NatsAddress,
        on_login: Callable[[ServerClient], Awaitable[None]],
        on_error: Callable[[], None],
        on_disconnect: Callable[[ServerClient], Awaitable[None]],
    ) -> None:
        self.last_error = ""
        self._address = address
        self._on_login, self._on_error, self._on_disconnect = on_login, on_error, on_disconnect
        self._order = deque(random.sample(address.servers, len(address.servers)))  # spreads programs over them
        self._version = (0, 0, 0)

    def stay(self) -> None:
        """Let the next attempt to connect go to the current server again."""
        self._order.rotate(-1)

    async def limit_of_new_login(self) -> int:
        """Return the `max_payload` that the current server gives a new client; 0 if it accepts none."""
        client = ServerClient()
        with brief_connections():
            try:
                await self._log_in(client, self._order[0], CONNECT_SECONDS)
            except Exception:  # the caller's refusal is the better error
                return 0
            finally:
                await close_client(client)
        return client.limit

    def check_for_nodes(self) -> None:
        """Raise `JournalFormatError` if the last server is too old for the journal of a node."""
        if self._version < NODES_VERSION_MIN:
            raise JournalFormatError(
                f"{self._address.shown} is a NATS server {'.'.join(map(str, self._version))}; the journal of a node"
                f" needs {'.'.join(map(str, NODES_VERSION_MIN))} or newer. Nothing was written"
            )

    async def connect(self, pauses: Pauses) -> ServerClient:
        """Return a client of the next server that accepts one.

        It tries each server once. nats-py would give up at the first one that accepts a connection but does not greet.

        Raises:
            StorageError: no server accepts it.
            JournalFormatError: the server is too old, or does not accept messages of 1 MiB.
        """
        failures: list[_ConnectError] = []
        for untried in range(len(self._order), 0, -1):
            self._order.rotate()
            seconds = min(CONNECT_SECONDS, pauses.left / untried)  # a server that hangs must leave time for the others
            try:
                return await self._new_client(self._order[0], seconds)
            except _ConnectError as failure:
                failures.append(failure)
        # All reasons, so that a server that is down does not hide a wrong password.
        reasons = "; ".join(dict.fromkeys(map(str, failures)))
        raise self.unreachable(reasons) from failures[-1].__cause__

    async def _log_in(self, client: ServerClient, server: str, seconds: float) -> None:
        address = self._address
        who: dict[str, Any] = {"user": address.user, "password": address.password, "token": address.token}
        if address.credentials is not None:
            who["user_credentials"] = address.credentials
        if address.encrypted:
            who["tls"] = ssl.create_default_context()
        async with asyncio.timeout(seconds):
            await client.connect(
                servers=[server],
                name="calliope",
                connect_timeout=CONNECT_SECONDS,  # type: ignore[arg-type] # seconds, and parts of them
                reconnect_time_wait=0,
                max_reconnect_attempts=1,
                allow_reconnect=False,
                pending_size=0,  # `publish` must never wait; see `traffic.py`
                error_cb=self._note_error,
                disconnected_cb=partial(self._on_disconnect, client),
                **who,
            )
            self._check(client)
            await client.flush()  # the server sends an account's `max_payload` after the login, before this answer

    async def _new_client(self, server: str, seconds: float) -> ServerClient:
        client = ServerClient()
        self.last_error = ""
        try:
            await self._log_in(client, server, seconds)
            await self._on_login(client)
        except JournalFormatError:
            await close_client(client)
            raise
        except Exception as error:
            known = str(error) if isinstance(error, nats.errors.Error) and "no servers" not in str(error) else ""
            silent = NO_GREETING if isinstance(error, TimeoutError) else type(error).__name__
            described = known or self.last_error or str(error) or silent
            await close_client(client)
            raise _ConnectError(described) from error
        except BaseException:
            await close_client(client)
            raise
        self.last_error = ""
        return client

    def unreachable(self, described: str) -> StorageError:
        """Return the error that says why no server was reached."""
        return StorageError(f"cannot connect to {self._address.shown}; nothing was written: {described}")

    def _check(self, client: ServerClient) -> None:
        version, shown = client.connected_server_version, self._address.shown
        self._version = version.major, version.minor, version.patch
        if (version.major, version.minor) < SERVER_VERSION_MIN:
            raise JournalFormatError(
                f"{shown} is a NATS server {version.major}.{version.minor};"
                f" Calliope needs {SERVER_VERSION_MIN[0]}.{SERVER_VERSION_MIN[1]} or newer"
            )
        if client.max_payload < PAYLOAD_BYTES_MIN:
            raise JournalFormatError(
                f"{shown} accepts only messages of {client.max_payload} bytes (max_payload);"
                f" Calliope needs {PAYLOAD_BYTES_MIN}"
            )

    async def _note_error(self, error: Exception) -> None:
        self.last_error = str(error) or type(error).__name__
        self._on_error()


async def close_client(client: ServerClient) -> None:
    """Close a client, whether or not its server still exists."""
    with suppress(Exception):  # the client is useless now
        async with asyncio.timeout(CLOSE_SECONDS):
            await client.close()
