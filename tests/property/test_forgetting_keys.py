"""Replicas that forget deleted keys far too early still agree, lose nothing, and keep nothing of a key in the end."""

import pytest

from replication.keys import snapshots
from replication.keys.forgotten import Forgotten
from replication.keys.states import typed_state
from replication.keys.states.key_writers import KeyWriters
from replication.keys.states.typed_state import TypedState
from replication.keys.writes import retiring
from replication.keys.writes.forgetting import Forgetting
from tests.property.forgetting_stories import tell
from tests.property.retiring_stories import RetiringStory

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend():
    return "asyncio"


async def test_short_stories():
    for seed in (*range(25), 79, 934):
        await tell(seed)


@pytest.mark.parametrize(("seed", "steps"), [(10_543, 90), (21_213, 50), (25_027, 50), (40_283, 50)])
async def test_stories_that_found_rare_faults(seed, steps):
    await tell(seed, steps)


@pytest.mark.soak(seconds=15)
async def test_many_stories():
    for seed in range(1_000, 1_250):
        await tell(seed, steps=60)


@pytest.mark.parametrize(
    ("owner", "name", "planted", "first_seed"),
    [
        pytest.param(Forgotten, "cover", lambda *_: None, 0, id="counters are used again"),
        pytest.param(snapshots, "_forgotten_by", lambda *_: {}, 0, id="snapshots bring keys back"),
        pytest.param(Forgetting, "repeat", lambda *_: None, 79, id="late writers keep what is forgotten"),
        pytest.param(KeyWriters, "_renew_late", lambda *_, **__: None, 934, id="replicas do not repeat a forgetting"),
        pytest.param(TypedState, "cleared_endings", lambda *_: {}, 10_543, id="clears vanish with their writers"),
    ],
)
async def test_a_planted_bug_is_found(monkeypatch, owner, name, planted, first_seed):
    """The search for a rare bug begins at the first seed that finds it."""

    async def tell_some():
        for seed in range(first_seed, first_seed + 1_000):
            await tell(seed, 90 if first_seed == 10_543 else 40)

    monkeypatch.setattr(owner, name, planted)
    with pytest.raises(ExceptionGroup):
        await tell_some()


@pytest.fixture
def eager(monkeypatch):
    """Replicas retire every log that they can."""
    monkeypatch.setattr(retiring, "SPARE_MIN", 1)


@pytest.mark.usefixtures("eager")
async def test_short_stories_of_ended_logs():
    for seed in range(6):
        await tell(seed, 50, RetiringStory)


@pytest.mark.soak(seconds=6)
@pytest.mark.usefixtures("eager")
async def test_many_stories_of_ended_logs():
    for seed in range(1_000, 1_040):
        await tell(seed, 60, RetiringStory)


@pytest.mark.usefixtures("eager")
@pytest.mark.parametrize(
    ("owner", "name", "planted", "first_seed"),
    [
        pytest.param(typed_state, "lift", lambda _: None, 61, id="the clocks of lists fall"),
        pytest.param(retiring, "_log_that_lists_the_key", lambda *_: set(), 275, id="keys without data vanish"),
    ],
)
async def test_a_planted_bug_in_retiring_is_found(monkeypatch, owner, name, planted, first_seed):
    async def tell_some():
        for seed in range(first_seed, first_seed + 1_000):
            await tell(seed, 50, RetiringStory)

    monkeypatch.setattr(owner, name, planted)
    with pytest.raises(ExceptionGroup):
        await tell_some()
