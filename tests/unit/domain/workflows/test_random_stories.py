"""See `stories.py`."""

import pytest

from calliope.domain.workflows.core.history import History
from calliope.domain.workflows.storage.writing import WorkflowStreams
from tests.helpers.scale import scaled
from tests.unit.domain.workflows.stories import faults_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio"), pytest.mark.slow]


async def test_a_random_story_repeats_no_stored_step_and_changes_no_result(url):
    assert await faults_of(1, url) == []


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(2, 2 + scaled(30)))
async def test_more_stories_on_each_store(seed, url):
    assert await faults_of(seed, url) == []


@pytest.mark.soak(seconds=40)
async def test_many_stories_in_memory():
    for seed in range(100, 100 + scaled(400)):
        assert await faults_of(seed) == [], seed


def forget_last_outcome(monkeypatch):
    apply = History._apply

    def forgetful(history, event, event_id):
        apply(history, event, event_id)
        if type(event).__name__ == "Claimed" and history.outcomes:
            history.outcomes.pop()

    monkeypatch.setattr(History, "_apply", forgetful)


def let_a_replaced_worker_write(monkeypatch):
    write = WorkflowStreams.write

    def unchecked(streams, stream, events, event_id, expected_version=None, **options):
        return write(streams, stream, events, event_id, **options)

    monkeypatch.setattr(WorkflowStreams, "write", unchecked)


@pytest.mark.parametrize("plant", [forget_last_outcome, let_a_replaced_worker_write])
async def test_the_stories_find_a_planted_fault(monkeypatch, plant):
    plant(monkeypatch)
    for seed in range(20):
        if await faults_of(seed):
            return
    pytest.fail("no story has found it")
