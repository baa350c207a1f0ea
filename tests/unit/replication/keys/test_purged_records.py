"""A deleted record is forgotten although it had a text or a list. Any other key keeps their places."""

import anyio
import pytest

from crdts import RGA, ORMap, Text
from replication import Settings
from replication.keys.machinery import KeyMachinery
from replication.keys.writes.forgetting import Forgetting
from replication.keys.writes.tidying import ROUND_SECONDS
from tests.property import forgetting_stories
from tests.unit.replication.keys.forgetting import cluster, settle, stored
from tests.unit.replication.keys.replicators import EVERYTHING, send

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

JOB = "calliope:record:jobs/1"


@pytest.fixture(autouse=True)
def small_keys_are_not_tidied(monkeypatch):
    def with_default(*arguments, **options):
        return KeyMachinery(*arguments, **options | {"garbage_bytes": Settings().garbage_bytes})

    monkeypatch.setattr(forgetting_stories, "KeyMachinery", with_default)


async def edit(replica, change, kind=Text, key=JOB):
    await replica.replicator.update(key, ORMap, lambda record: record.update(kind.type_name, kind, change))


async def exchange(*replicas, rounds=1):
    """Send everything to everybody. With more rounds, the replicas also forget."""
    for left in reversed(range(rounds)):
        for source in replicas:
            for target in replicas:
                await send(source.store, target.store)
        for replica in replicas if left else ():
            await settle(replica)


async def shown(*replicas, key=JOB):
    return [(await replica.replicator.get(key, ORMap)).value for replica in replicas]


async def delete_what_both_have_edited(a, b):
    """Each replica has deleted a character of the other, so the state refers to both until both are forgotten."""
    await edit(a, lambda text: text.insert(0, "Ring"))
    await exchange(a, b)
    await edit(b, lambda text: (text.insert(4, " twice"), text.delete(0, 1)))
    await exchange(a, b)
    await edit(a, lambda text: text.delete(5, 1))
    await exchange(a, b)
    await b.replicator.delete(JOB)
    await exchange(a, b)


async def test_nothing_is_left_of_a_record_whose_writers_have_deleted_each_others_characters():
    async with cluster("ab") as (a, b):
        await delete_what_both_have_edited(a, b)
        await exchange(a, b, rounds=4)
        assert await stored(a) == await stored(b) == []


async def test_a_log_that_is_forgetting_itself_uses_no_counter_twice():
    async with cluster("ab") as (a, b):
        await delete_what_both_have_edited(a, b)
        await a.rest(0)
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            await a.clock.advance(ROUND_SECONDS)
            tasks.start_soon(edit, a, lambda text: text.insert(0, "New"))
            await a.clock.advance(0)
            a.store.gate.set()
        entries = (await a.store.read_log(have=b.store.vector, after=0, bytes_max=EVERYTHING)).entries
        forgetting, insertion = (change for entry in entries for change in entry.changes)
        assert forgetting.counter < insertion.counter
        await exchange(a, b, rounds=3)
        assert await shown(a, b) == [{"Text": "New"}] * 2


async def test_a_very_late_move_gives_one_value_before_and_after_the_item_is_forgotten():
    async with cluster("abxz") as (a, b, x, z):
        await edit(a, lambda parts: parts.extend(["seal", "pump"]), RGA)
        await exchange(a, b, x, z)
        await edit(z, lambda parts: parts.move(1, 0), RGA)
        await edit(a, lambda parts: parts.append("hose"), RGA)
        await exchange(a, b)
        await b.replicator.delete(JOB)
        await exchange(a, b, x)
        await send(z.store, x.store)
        await exchange(a, b, rounds=4)
        assert await stored(a) == []
        await exchange(a, b, x, z)
        assert await shown(a, b, x, z) == [{"RGA": ["pump"]}] * 4
        await z.replicator.delete(JOB)  # as `Records` does with the remains of its own edits
        await exchange(a, b, x, z, rounds=4)
        assert [await stored(each) for each in (a, b, x, z)] == [[]] * 4


@pytest.mark.parametrize(("key", "expected"), [("note", "12"), (JOB, "21")])
async def test_very_late_insertions_keep_their_order_unless_they_are_the_remains_of_a_record(key, expected):
    async with cluster("az") as (a, z):
        await edit(a, lambda text: text.insert(0, "abc"), key=key)
        await exchange(a, z)
        await edit(z, lambda text: text.insert(1, "1"), key=key)
        await edit(z, lambda text: text.insert(4, "2"), key=key)
        await a.replicator.delete(key)
        await settle(a)
        await exchange(a, z)
        assert await shown(a, z, key=key) == [{"Text": expected}] * 2


async def test_a_start_builds_a_deleted_record_only_if_it_is_the_turn_of_its_log():
    async with cluster("abc") as (a, b, c):
        await delete_what_both_have_edited(a, b)
        await exchange(a, b, c)
        for replica, is_built in (a, True), (b, False), (c, False):
            await replica.rest(0)
            forgetting = Forgetting(replica.replicator._keys, None, None, None, forgets_sealed=True)
            assert await forgetting._may_be_due(await replica.store.load_state(JOB)) == is_built
