"""`check_application` finds races, half-done work and dead workers, and passes the corrected programs."""

import asyncio
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass
from uuid import uuid4

import pytest

from calliope import JournalClosedError
from calliope.domain import EVERY_SITE, AtLeastOnce, JournalOffsets, Projection
from crdts import GCounter, LWWRegister
from replication.testing import check_application
from tests.unit.replication.testing.stories import SMALL, count, long_story_of, open_node, story_of, visits, with_task

pytestmark = pytest.mark.slow

FEW = {**SMALL, "max_examples": 4}
STRICT = {name: value for name, value in FEW.items() if name != "strict"}  # it is the default


def test_only_a_strict_check_overlaps_two_calls():
    async def gifts(node):
        return (await node.replicator.get(node.replica_id, GCounter)).value

    async def give(node):
        if not await gifts(node):
            await node.replicator.update(node.replica_id, GCounter, GCounter.increment)

    async def give_atomically(node):
        await node.replicator.update(node.replica_id, GCounter, lambda given: given.value or given.increment())

    async def at_most_one(node, _calls):
        return await gifts(node) <= 1

    first, second, *_ = story_of(open_node, {give: {}}, at_most_one, strict=True)
    assert second == first.replace(":", ", at the same time:")
    check_application(open_node, {give_atomically: {}}, at_most_one, **STRICT)
    check_application(open_node, {give: {}}, at_most_one, **FEW)


@pytest.mark.parametrize("strict", [False, True])
def test_a_partition_falls_between_two_commits_of_an_action(strict):
    async def publish(node):
        name = str(uuid4())
        for key, value in order([("menu", name), (name, "tea")]):
            await node.replicator.update(key, LWWRegister, lambda register, value=value: register.assign(value))

    async def show(node):
        if name := (await node.replicator.get("menu", LWWRegister)).value:
            assert (await node.replicator.get(name, LWWRegister)).value

    order, actions = list, {publish: {}, show: {}}
    story = story_of(open_node, actions, strict=strict, max_steps=24, replicas=3)
    assert story[1].endswith("loses its connections before replicated commit 2 of that call")
    order = reversed
    check_application(open_node, actions, **FEW | {"strict": strict})


def test_a_strict_check_interrupts_actions():
    async def is_whole(_node, calls):
        return not any(call.is_interrupted for call in calls)

    assert "count() crashes" in long_story_of(open_node, {count: {}}, is_whole, strict=True, max_steps=24)


def test_a_dead_task_is_a_failure_unless_the_application_awaits_it():
    async def greet(node):
        await node.replicator.wait_until("visits", lambda visits: visits.value)
        raise KeyError("visitor")

    @asynccontextmanager
    async def open_app(node, _folder):
        task = asyncio.create_task(greet(node))
        yield node
        task.cancel()
        if is_awaited:
            with suppress(KeyError, asyncio.CancelledError):
                await task

    is_awaited = False
    *_, where, error = story_of(open_app, {count: {}}, strict=True)
    assert (where[:23], error) == ("the task greet has died", "KeyError: 'visitor'")
    check_application(open_app, {count: {}}, **FEW)
    is_awaited = True
    check_application(open_app, {count: {}}, **STRICT | {"max_steps": 24})


def test_a_task_that_only_outlives_its_node_is_no_failure():
    async def follow(node):
        tasks.append(asyncio.create_task(node.replicator.wait_until("visits", lambda _: False)))

    tasks = []
    check_application(open_node, {follow: {}, count: {}}, **STRICT | {"max_steps": 24})
    assert {type(task.exception()) for task in tasks if not task.cancelled()} == {JournalClosedError}


@dataclass
class Sold:
    pass


async def sell(node):
    name = node.replica_id
    await node.journal.replicated_event_stream(name, Sold, replica_id=name, follows="journal").persist(Sold())


def with_projection(handle):
    """Return an `open_app` in which node a passes each sale to a function."""

    @asynccontextmanager
    async def open_app(node, _folder):
        target = AtLeastOnce(node, JournalOffsets(node.journal))
        projection = Projection("receipts", node.journal, target, depends_on_order=False, home=EVERY_SITE)
        projection.on(Sold)(handle)
        async with projection.running() if node.replica_id == "a" else nullcontext():
            yield node

    return open_app


def test_a_parked_event_fails_a_strict_check():
    async def mail(_record, _node):
        raise KeyError("address")

    error = story_of(with_projection(mail), {sell: {}}, strict=True)[-1]
    assert error == "AssertionError: projection:receipts on a has parked Sold: KeyError: 'address'"
    check_application(with_projection(mail), {sell: {}}, **FEW)


def test_a_worker_crashes_between_its_commits():
    async def work(node):
        async for _ in node.journal.live_records(event_type=Sold):
            await count(node)
            await count(node)

    async def is_even(node, _calls):
        return await visits(node) % 2 == 0

    assert any(
        "of its workers, and starts" in line for line in story_of(with_task(work), {sell: {}}, is_even, strict=True)
    )


def test_a_worker_crashes_between_a_mail_and_its_offset():
    async def mail(record, _node):
        mails.append(record.unique_id)

    async def reset(_node):
        mails.clear()

    async def none_is_repeated(_node, _calls):
        return len(mails) == len(set(mails))

    mails = []
    story = long_story_of(with_projection(mail), {sell: {}}, none_is_repeated, prepare=reset, strict=True, max_steps=24)
    assert "a crashes before" in story
    assert story.endswith("it returns False")


@pytest.mark.parametrize("seed", [2, 3, 4, 5])
def test_a_repeated_mail_is_found_among_actions_that_send_none(seed):
    async def mail(record, _node):
        mails.append(record.unique_id)

    async def reset(_node):
        mails.clear()

    async def show(node):
        await visits(node)

    async def none_is_repeated(_node, _calls):
        if len(mails) != len(set(mails)):
            pytest.fail("a mail was sent twice")  # unlike `assert`, this spares the time for shortening the story

    mails, actions = [], {sell: {}, count: {}, visits: {}, show: {}}
    with pytest.raises(pytest.fail.Exception, match="a mail was sent twice"):
        check_application(with_projection(mail), actions, none_is_repeated, prepare=reset, strict=True, seed=seed)


@pytest.mark.parametrize("sales", [8, 200])
def test_a_worker_with_a_slow_service_gets_time_to_finish(sales):
    async def mail(record, _node):
        await asyncio.sleep(0.5)
        mails.add(record.unique_id)

    async def sell_many(node):
        mails.clear()
        for _ in range(sales):
            await sell(node)

    async def all_are_mailed(_node, calls):
        return len(mails) == sales + len(calls)

    mails = set()
    check_application(with_projection(mail), {sell: {}}, all_are_mailed, prepare=sell_many, max_examples=1, **SMALL)


def test_an_invariant_cannot_pass_by_its_own_side_effect():
    async def was_visited(node, _calls):
        before = await visits(node)
        await count(node)
        return before > 0

    assert story_of(open_node, {sell: {}}, was_visited)[-1] == "AssertionError: it returns False"
