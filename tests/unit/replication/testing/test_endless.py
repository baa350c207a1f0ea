"""`check_application` ends nodes that never stop writing, and lets large amounts of real work pass."""

import asyncio

import pytest

from crdts import GCounter, LWWRegister
from replication.testing import check_application
from replication.testing.application import endless
from tests.unit.replication.testing.stories import SMALL, count, long_story_of, open_node, story_of, visits, with_task

pytestmark = pytest.mark.slow

MANY = 500
ONE_STORY = {**SMALL, "max_examples": 1, "max_steps": 1}


@pytest.fixture(autouse=True)
def _low_limits(monkeypatch):
    monkeypatch.setattr(endless, "SLOW_ROUNDS_MAX", 40)
    monkeypatch.setattr(endless, "ANSWERS_MAX", 200)
    monkeypatch.setattr(endless, "WORKER_COMMITS_MAX", 2_000)
    monkeypatch.setattr(endless, "CALL_COMMITS_MAX", 2_000)


async def sign(node):
    await node.replicator.update("editor", LWWRegister, lambda editor: editor.assign(node.replica_id))


async def sign_and_wait(node):
    await sign(node)
    await asyncio.sleep(60)


@pytest.mark.parametrize(("action", "pause_seconds"), [(sign, 0), (sign_and_wait, 0), (sign, 0.005), (sign, 0.5)])
def test_nodes_that_answer_each_other_for_ever_fail_with_a_short_story(action, pause_seconds):
    async def answer(node):
        async for update in node.replicator.updates("editor"):
            if update.value.value not in (None, node.replica_id):
                await asyncio.sleep(pause_seconds)
                await sign(node)

    *steps, error = story_of(with_task(answer), {action: {}})
    assert "they answer each other's changes for ever" in error
    assert len(steps) <= 2


def test_answers_that_wait_for_a_majority_are_still_answers():
    async def answer(node):
        name = node.replica_id
        async for update in node.replicator.updates("editor"):
            if update.value.value not in (None, name):
                await node.replicator.update("editor", LWWRegister, lambda it: it.assign(name), replicas="majority")

    assert "for ever. Let only one" in long_story_of(with_task(answer), {count: {}}, prepare=sign)


def test_a_worker_that_answers_itself_for_ever_fails():
    async def answer(node):
        async for _ in node.replicator.updates("visits"):
            await count(node)

    assert "workers write without a pause" in long_story_of(with_task(answer), {count: {}})


def test_a_worker_whose_pauses_never_let_the_nodes_settle_fails(monkeypatch):
    async def beat(node):
        while True:
            await count(node)
            beats.append(await asyncio.sleep(0.008))

    beats = []
    monkeypatch.setattr(endless, "WORKER_SECONDS_MAX", 1)
    assert "workers write without a pause" in story_of(with_task(beat), {count: {}})[-1]
    assert len(beats) < endless.WORKER_COMMITS_MAX


def test_an_action_that_writes_for_ever_fails():
    async def flood(node):
        while True:
            await count(node)

    assert "the call does not end" in long_story_of(open_node, {flood: {}})


@pytest.mark.parametrize("replicas", [1, "majority"])
def test_one_commit_may_give_each_node_much_work(replicas):
    async def work(node):
        await node.replicator.wait_until("editor", lambda editor: editor.value)
        for _ in range(MANY):
            await node.replicator.update("visits", GCounter, GCounter.increment, replicas=replicas)

    async def all_is_done(node, _calls):
        return await visits(node) >= 2 * MANY

    check_application(with_task(work), {sign: {}}, all_is_done, prepare=sign, **ONE_STORY)


def test_a_call_may_wait_for_an_answer_to_each_of_many_commits():
    async def confirm(node):
        if node.replica_id == "b":
            async for update in node.replicator.updates("asked"):
                if update.value.value:
                    await count(node)

    async def ask(node):
        for number in range(MANY // 2):
            await node.replicator.update("asked", GCounter, GCounter.increment)
            await node.replicator.wait_until("visits", lambda visits, number=number: visits.value > number)

    check_application(with_task(confirm), {sign: {}}, prepare=ask, **ONE_STORY)


def test_a_timer_may_end_a_loop_of_writes():
    async def flood(node):
        timer = asyncio.create_task(asyncio.sleep(0.3))
        while not timer.done():
            await count(node)

    check_application(open_node, {sign: {}}, prepare=flood, **ONE_STORY)
