"""A server drops a client when too many answers wait for it, so a connection limits its reads."""

import asyncio
from collections import Counter
from types import SimpleNamespace
from typing import Any

import nats.errors
import pytest

from calliope.stores.nats.client.address import NatsAddress
from calliope.stores.nats.client.connection import ANSWERS_TOGETHER_MAX, NatsConnection
from calliope.stores.nats.client.errors import NoAnswerError
from calliope.stores.retry import Pauses

REQUESTS = 5 * ANSWERS_TOGETHER_MAX


class Dropped(NatsConnection):
    """A connection without a server. It loses the first attempt of each request, and answers the second.

    Attributes:
        peak: the highest number of second attempts at the same time.
    """

    def __init__(self) -> None:
        super().__init__(NatsAddress.parse("nats://127.0.0.1/orders?timeout=600"))
        self._attempts = Counter[bytes]()
        self._running = self.peak = 0

    async def _connected(self, pauses: Pauses) -> Any:
        return None

    async def _attempt(self, client: Any, messages: Any, answer: Any, pauses: Pauses) -> Any:
        _, payload, _ = messages[-1]
        self._attempts[payload] += 1
        if self._attempts[payload] == 1:
            raise nats.errors.ConnectionClosedError
        self._running += 1
        self.peak = max(self.peak, self._running)
        await asyncio.sleep(0)
        self._running -= 1
        return [payload]


@pytest.mark.parametrize(
    ("subject", "is_batch", "peak"),
    [
        ("$JS.API.DIRECT.GET.orders", False, ANSWERS_TOGETHER_MAX),
        ("$JS.API.STREAM.MSG.GET.orders", False, ANSWERS_TOGETHER_MAX),
        ("$JS.API.DIRECT.GET.orders", True, ANSWERS_TOGETHER_MAX),
        ("calliope.orders.e", False, REQUESTS),
    ],
)
def test_reads_take_turns_after_a_lost_connection_and_writes_do_not(
    monkeypatch: pytest.MonkeyPatch, *, subject: str, is_batch: bool, peak: int
) -> None:
    monkeypatch.setattr(Pauses, "pause", lambda _: asyncio.sleep(0))

    async def ask_all() -> int:
        connection = Dropped()
        requests = [(subject, b"%d" % number, None) for number in range(REQUESTS)]
        await asyncio.gather(
            *[connection.ask_for_many(each, bool) if is_batch else connection.ask(each) for each in requests]
        )
        return connection.peak

    assert asyncio.run(ask_all()) == peak


@pytest.mark.parametrize(("answers", "attempts"), [(False, ANSWERS_TOGETHER_MAX), (True, REQUESTS)])
def test_the_wait_for_a_turn_uses_up_the_timeout_unless_the_server_answers_other_reads(
    monkeypatch: pytest.MonkeyPatch, *, answers: bool, attempts: int
) -> None:
    connection, timeouts_passed = Dropped(), 0
    monkeypatch.setattr("calliope.stores.retry.time", SimpleNamespace(monotonic=lambda: 600 * timeouts_passed))

    async def take_the_whole_timeout(*_: object) -> list[object]:
        nonlocal timeouts_passed
        await asyncio.sleep(0)
        timeouts_passed += 1
        if not answers:
            raise TimeoutError
        connection.answered_at = 600 * timeouts_passed
        return []

    async def read_all() -> list[Any]:
        reads = [connection.ask_for_many(("$JS.API.DIRECT.GET.orders", b"", None), bool) for _ in range(REQUESTS)]
        return await asyncio.gather(*reads, return_exceptions=True)

    monkeypatch.setattr(connection, "_attempt", take_the_whole_timeout)
    assert set(map(type, asyncio.run(read_all()))) == {list if answers else NoAnswerError}
    assert timeouts_passed == attempts


def test_a_write_gets_back_the_time_that_its_reads_spent_behind_a_slow_transfer(monkeypatch) -> None:
    now = 0
    monkeypatch.setattr("calliope.stores.retry.time", SimpleNamespace(monotonic=lambda: now))
    connection, pauses = Dropped(), Pauses(30)
    now = 100
    monkeypatch.setattr(connection, "_client", SimpleNamespace(traffic=SimpleNamespace(slow_progress_at=90)))
    asyncio.run(connection.ask(("calliope.orders.e", b"scan", None), pauses=pauses))
    assert pauses.left == 20
