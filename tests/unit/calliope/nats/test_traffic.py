"""Deciding whether a NATS server hangs or its network is slow."""

import asyncio
from itertools import count
from types import SimpleNamespace
from typing import cast

import nats.errors
import pytest
from nats.aio.client import Client

from calliope.stores.nats.client import traffic
from calliope.stores.nats.client.traffic import SilentServerError, Traffic
from calliope.stores.retry import Pauses


class Connection:
    """The parts of a connection that `settled` uses: a PONG arrives after everything else was received."""

    def __init__(self, coming: int) -> None:
        self.is_connected = True
        self.pending_data_size = 0
        self.stats = {"in_bytes": 0}
        self.traffic = Traffic(cast(Client, self))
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


def settle(connection: Connection, seconds: float, size: int = 0, *, is_answered: bool = False) -> Pauses:
    async def wait() -> Pauses:
        pauses = Pauses(seconds)
        await asyncio.wait_for(connection.traffic.settled(size, pauses, lambda: is_answered), 60)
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
    connection = Connection(50)
    pauses = settle(connection, 3_600)
    assert connection.traffic.slow_progress_at
    assert pauses.left + pauses.passed > 3_600


def test_a_lost_connection_ends_the_waiting() -> None:
    connection = Connection(-1)
    connection.is_connected = False
    with pytest.raises(nats.errors.ConnectionClosedError):
        settle(connection, 3_600)


def test_new_requests_are_no_sign_of_life(monkeypatch: pytest.MonkeyPatch) -> None:
    connection, sizes = Connection(-1), count(100_000, 100_000)
    monkeypatch.setattr(Connection, "pending_data_size", property(lambda _: next(sizes)), raising=False)
    with pytest.raises(TimeoutError, match="no answer"):
        settle(connection, 0.01, size=10**9)


def test_requests_with_a_short_timeout_find_out_together_that_a_server_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    connection, now = Connection(-1), 0.0
    monkeypatch.setattr(traffic, "time", SimpleNamespace(monotonic=lambda: now))
    with pytest.raises(TimeoutError, match="no answer"):
        settle(connection, 0)
    now += traffic.HANG_SECONDS + 1
    with pytest.raises(SilentServerError):
        settle(connection, 0)


def test_an_answered_request_does_not_wait_for_the_unsent_data_of_others() -> None:
    connection = Connection(-1)
    connection.pending_data_size = 1
    settle(connection, 0, is_answered=True)


def test_a_write_waits_for_room_only_as_long_as_its_connection_lasts() -> None:
    connection = Connection(-1)
    connection.pending_data_size = traffic.BACKLOG_BYTES + 1

    async def write() -> None:
        waiting = asyncio.create_task(connection.traffic.wait_for_room())
        await asyncio.sleep(0)
        assert not waiting.done()
        connection.is_connected = False
        await asyncio.wait_for(waiting, 60)

    asyncio.run(write())
