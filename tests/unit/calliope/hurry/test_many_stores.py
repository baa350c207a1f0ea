"""A loop whose many stores keep it busy leaves the switch interval alone. The tests move the clock."""

from types import SimpleNamespace

import pytest

from calliope.runtime.hurry import calls, system
from calliope.runtime.hurry.calls import ALERT_SECONDS, MANY_CALLS, MANY_STORES, SLOW_LOOK_SECONDS, Hurry

pytestmark = pytest.mark.anyio


class BusyLoop:
    """Counts how often a `Hurry` pauses, and asks for a shorter interval."""

    def __init__(self, monkeypatch, store_count: int, call_count: int) -> None:
        self.now, self.pauses, self.requests = 0.0, [], []
        asked = SimpleNamespace(begin=self.requests.append, end=id, note_delay=lambda: self.requests.append(None))
        monkeypatch.setattr(calls, "SWITCH_INTERVAL", asked)
        monkeypatch.setattr(calls, "time", SimpleNamespace(monotonic=lambda: self.now))
        monkeypatch.setattr(calls, "_pause", lambda: self.pauses.append(None))
        monkeypatch.setattr(system, "threads_compete", lambda: False)  # so that only the test makes looks
        monkeypatch.setattr(system.CpuShare, "restart", lambda _: (1.0, 1.0))
        self.hurry = Hurry()
        for _ in range(store_count):
            self.hurry.add_store()
        for call in range(call_count):
            self.hurry.begin(call)

    def look_after(self, seconds: float) -> None:
        self.now += seconds
        self.hurry._look()


@pytest.mark.parametrize(
    ("stores", "waiting", "asks"),
    [(MANY_STORES, MANY_CALLS, False), (MANY_STORES - 1, 100, True), (200, MANY_CALLS - 1, True)],
)
async def test_only_many_calls_of_many_stores_keep_the_interval_and_all_get_pauses(monkeypatch, stores, waiting, asks):
    loop = BusyLoop(monkeypatch, stores, waiting)
    loop.look_after(SLOW_LOOK_SECONDS)
    assert (bool(loop.requests), len(loop.pauses)) == (asks, 1)


async def test_the_interval_is_kept_between_two_bursts_but_not_for_long(monkeypatch):
    loop = BusyLoop(monkeypatch, MANY_STORES, MANY_CALLS)
    loop.look_after(SLOW_LOOK_SECONDS)
    loop.hurry.end(0)
    for _ in range(2):
        loop.look_after(ALERT_SECONDS * 0.4)
    assert not loop.requests
    loop.look_after(ALERT_SECONDS * 0.4)
    assert loop.requests
