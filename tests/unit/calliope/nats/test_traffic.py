"""Deciding whether a NATS server hangs or its network is slow."""

import asyncio
from typing import cast

import nats.errors
import pytest
from nats.aio.client import Client

from calliope.stores.nats.client import traffic
from calliope.stores.nats.client.traffic import SilentServerError, settled
from calliope.stores.retry import Pauses


class Connection:
    """The parts of a connection that `settled` uses: a PONG arrives after everything else was received."""

    def __init__(self, coming: int) -> None:
        self.is_connected = True
        self.pending_data_size = 0
        self.stats = {"in_bytes": 0}
        self._coming = coming

    async def flush(self, timeout: int) -> None:
        """Receive 100 KB in each turn, and then the PONG; or never, if nothing was on its way."""
        while self._coming != 0:
            await asyncio.sleep(traffic.LOOK_SECONDS)
            self._coming -= 1
            self.stats["in_bytes"] += 100_000 if self._coming >= 0 else 0


@pytest.fixture(autouse=True)
def _quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(traffic, "LOOK_SECONDS", 0.001)


def settle(connection: Connection, seconds: float, size: int = 0) -> Pauses:
    async def wait() -> Pauses:
        pauses = Pauses(seconds)
        await settled(cast(Client, connection), size, pauses)
        return pauses

    return asyncio.run(wait())


def test_a_server_that_says_nothing_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(traffic, "HANG_SECONDS", 0.01)
    with pytest.raises(SilentServerError):
        settle(Connection(-1), 3_600)


def test_a_large_message_that_may_be_on_its_way_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(traffic, "HANG_SECONDS", 0.0)
    with pytest.raises(TimeoutError, match="no answer"):  # and not that the server hangs
        settle(Connection(-1), 0.05, size=1024 * 1024)


def test_the_time_is_extended_while_much_comes() -> None:
    pauses = settle(Connection(50), 3_600)
    assert pauses.left + pauses.passed > 3_600


def test_a_lost_connection_ends_the_waiting() -> None:
    connection = Connection(-1)
    connection.is_connected = False
    with pytest.raises(nats.errors.ConnectionClosedError):
        settle(connection, 3_600)
