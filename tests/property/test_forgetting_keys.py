"""Replicas that forget deleted keys far too early still agree, lose nothing, and keep nothing of a key in the end."""

import pytest

from replication.keys import snapshots
from replication.keys.forgotten import Forgotten
from replication.keys.states.key_state import KeyState
from tests.property.forgetting_stories import tell

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def test_short_stories():
    for seed in range(30):
        await tell(seed)


@pytest.mark.soak(seconds=15)
@pytest.mark.release_check
async def test_many_stories():
    for seed in range(1_000, 1_250):
        await tell(seed, steps=60)


@pytest.mark.parametrize(
    ("owner", "name", "planted", "first_seed"),
    [
        pytest.param(Forgotten, "cover", lambda *_: None, 0, id="counters are used again"),
        pytest.param(snapshots, "_forgotten_by", lambda *_: {}, 0, id="snapshots bring keys back"),
        pytest.param(KeyState, "context_of", lambda _, change: change.observed, 0, id="contexts stay short"),
    ],
)
async def test_a_planted_bug_is_found(monkeypatch, owner, name, planted, first_seed):
    """The search for a rare bug begins at the first seed that finds it."""

    async def tell_some():
        for seed in range(first_seed, first_seed + 1_000):
            await tell(seed)

    monkeypatch.setattr(owner, name, planted)
    with pytest.RaisesGroup(AssertionError, flatten_subgroups=True, allow_unwrapped=True):
        await tell_some()
