"""How many steps a pause of the event loop has."""

from types import SimpleNamespace

import pytest

from calliope.runtime.hurry import calls, system


@pytest.mark.parametrize(
    ("step_seconds", "is_used", "steps"),
    [(0.000_1, True, calls.STEPS_MAX), (0.000_4, True, 3), (0.005, True, 1), (0.005, False, 1)],
)
def test_a_pause_begins_no_step_after_a_millisecond(monkeypatch, step_seconds, is_used, steps):
    slept = []
    monkeypatch.setattr(system, "unpatched", lambda *_: slept.append)
    monkeypatch.setattr(calls, "time", SimpleNamespace(monotonic=lambda: len(slept) * step_seconds))
    monkeypatch.setattr(system.CpuShare, "restart", lambda _: (float(is_used), 0.0))
    assert (calls._pause(), len(slept)) == (is_used, steps)
