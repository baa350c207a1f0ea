"""A worker keeps copies of large values, and gets the updates of a prefix in batches."""

from contextlib import aclosing
from functools import partial
from math import inf

import anyio
import pytest

from crdts import GCounter, LWWMap, Operation
from crdts.across_types.forgetting import Ending
from replication import EndOfPresent
from replication.asgi import copies, shared_updates
from replication.asgi.channel import Channel
from replication.asgi.copies import NOWHERE, Copies, OutdatedCopyError, plain_value
from replication.asgi.messages import ChangedValue
from replication.keys.states.trail import Trail
from replication.keys.states.typed_state import TypedState
from tests.integration.web.shared_workers import folder as folder
from tests.integration.web.shared_workers import shared as shared
from tests.integration.web.shared_workers import worker_in

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def fill(form):
    form.update({f"field-{number}": number for number in range(300)})


def assign(number, form):
    form.assign("at", number)


@pytest.fixture
def decoded(monkeypatch):
    """The keys whose whole values were decoded."""
    keys, value_from = [], copies.value_from
    monkeypatch.setattr(copies, "value_from", lambda key, *plain: (keys.append(key), value_from(key, *plain))[1])
    return keys


@pytest.fixture
async def keys(shared, folder):
    """A second worker, whose copy of "form" has a place in its trail."""
    await shared.replicator.update("form", LWWMap, fill)
    async with (worker := worker_in(folder)).running():
        for _ in range(2):
            await worker.replicator.get("form", LWWMap)
        yield worker.replicator


async def test_reads_and_updates_get_only_the_changes_and_their_own_copies(keys, decoded):
    for number in range(3):
        await keys.update("form", LWWMap, lambda form: form.assign("at", form.get("at", -1) + 1))
        (await keys.get("form", LWWMap)).assign("at", "only in this copy")
        with pytest.raises(ZeroDivisionError):
            await keys.update("form", LWWMap, lambda form: (form.remove("at"), 1 / 0))
        assert (await keys.find("form"))["at"] == number
    assert decoded == []


async def test_a_feed_gets_only_the_changes(keys, decoded):
    async with aclosing(aiter(keys.updates("form"))) as updates:
        await anext(updates)
        for number in range(4):
            await keys.update("form", LWWMap, partial(assign, number))
            update = await anext(updates)
            assert (update.value["at"], len(update.changes)) == (number, 1)
            update.value.remove("field-1")
    assert decoded == ["form"] * 2


async def test_concurrent_calls_each_build_on_the_copy_whose_place_they_sent(keys, decoded):
    seen = []

    def count(form):
        seen.append(form.get("at", 0))
        form.assign("at", seen[-1] + 1)

    async with anyio.create_task_group() as tasks:
        for _ in range(5):
            tasks.start_soon(keys.update, "form", LWWMap, count)
            tasks.start_soon(keys.get, "form", LWWMap)
    assert (seen, decoded) == ([0, 1, 2, 3, 4], [])


async def test_a_rare_reader_of_a_busy_key_gets_the_whole_value(shared, keys, decoded):
    await shared.replicator.update("form", LWWMap, lambda form: [assign(number, form) for number in range(300)])
    decoded.clear()
    assert ((await keys.get("form", LWWMap))["at"], decoded) == (299, ["form"])


@pytest.mark.parametrize("end", [lambda keys: keys.delete("form"), lambda keys: keys.expire("form", 0)])
async def test_a_copy_does_not_outlive_its_key(shared, keys, end):
    await end(shared.replicator)
    assert (await keys.get("form", LWWMap)).value == {}
    await shared.replicator.update("form", LWWMap, partial(assign, 1))
    assert (await keys.get("form", LWWMap)).value == {"at": 1}


async def test_a_function_runs_once_if_the_operations_do_not_fit_the_copy(keys, decoded, monkeypatch):
    def fail_once(*_):
        monkeypatch.setattr(LWWMap, "apply", apply)
        raise ZeroDivisionError

    await keys.update("form", LWWMap, partial(assign, 1))
    apply, seen = LWWMap.apply, []
    monkeypatch.setattr(LWWMap, "apply", fail_once)
    await keys.update("form", LWWMap, lambda form: seen.append(form["at"]))
    assert (seen, decoded) == ([1], ["form"])


@pytest.mark.parametrize("fault", ["an old operation", "another version", "another log"])
def test_a_copy_that_does_not_reach_the_nodes_state_is_dropped(fault):
    form, operations, kept = LWWMap("web"), list[Operation](), Copies()
    form.listen(operations.append)
    fill(form)
    kept.received("form", plain_value(form), None)
    before = form.version
    assign(1, form)
    sent = [each.to_bytes() for each in operations[-2 if fault == "an old operation" else -1 :]]
    version = before if fault == "another version" else form.version
    plain = ChangedValue(form.type_name, sent, "other" if fault == "another log" else "web", NOWHERE, version.to_dict())
    with pytest.raises(OutdatedCopyError):
        kept.received("form", plain, kept.of("form"))
    assert kept.of("form") is None


def test_a_worker_keeps_only_the_latest_large_values(monkeypatch):
    kept, form = Copies(), LWWMap("web")
    kept.received("small", plain_value(form), None)
    fill(form)
    monkeypatch.setattr(copies, "KEPT_BYTES_MAX", 2 * len(form.to_bytes()))
    for key in "abac":
        kept.received(key, plain_value(form), None)
    assert [key for key in ("small", "a", "b", "c") if kept.of(key)] == ["a", "c"]


OTHER_CHANGES = {
    "merge": lambda state, _: state.merge(state.copy()),
    "fold": lambda state, _: state.fold(),
    "forget": lambda state, _: state.forget({}),
    "resume": lambda state, operation: state.resume(operation, Ending(0)),
    "apply_beyond": lambda state, operation: state.apply_beyond(operation, {"gone": 1}),
}


@pytest.mark.parametrize("name", OTHER_CHANGES)
def test_a_trail_ends_when_its_state_changes_other_than_by_an_operation(name):
    state, form, operations = TypedState(LWWMap("web")), LWWMap("peer"), list[Operation]()
    form.listen(operations.append)
    assign(1, form)
    state.trail = Trail(10_000)
    OTHER_CHANGES[name](state, operations[0])
    assert state.trail is None


async def count_in_each(keys, names):
    async with anyio.create_task_group() as tasks:
        for name in names:
            tasks.start_soon(keys.update, name, GCounter, GCounter.increment)


async def test_a_fast_reader_of_a_prefix_gets_present_values_and_changes_in_few_exchanges(shared, monkeypatch):
    names, messages, send = [f"n/{number:03}" for number in range(80)], [], Channel.send
    monkeypatch.setattr(shared_updates, "AHEAD_SECONDS", inf)
    monkeypatch.setattr(Channel, "send", lambda *message: (messages.append(message), send(*message))[1])
    async with aclosing(aiter(shared.replicator.updates(prefix="n/", end_of_present=True))) as updates:
        for count in (1, 2):
            await count_in_each(shared.replicator, names)
            messages.clear()
            found = [await anext(updates) for _ in names]
            assert sorted((each.key, each.value.value) for each in found) == [(name, count) for name in names]
            assert len(messages) < 10
            assert count == 2 or await anext(updates) == EndOfPresent()


async def test_a_slow_reader_of_a_prefix_gets_each_value_fresh(shared, monkeypatch):
    monkeypatch.setattr(shared_updates, "AHEAD_SECONDS", 0)
    names = [f"n/{number}" for number in range(4)]
    async with aclosing(aiter(shared.replicator.updates(prefix="n/"))) as updates:
        for count in range(1, 5):
            await count_in_each(shared.replicator, names)
            assert (await anext(updates)).value.value == count
