"""Which events a handle of a replicated stream has observed, and which it reports as conflicts."""

import re
from contextlib import aclosing

import anyio
import pytest

from calliope import (
    Journal,
    PersistReply,
    RecordedEvent,
)
from calliope.stores.replica_store import CONCURRENT_RECORDS_MAX
from crdts import CausalOrder, VersionVector
from tests.unit.calliope.orders import ItemAdded, OrderEvent, added
from tests.unit.calliope.replicas import send
from tests.unit.calliope.streams.replicated_orders import skus, stream

pytestmark = pytest.mark.anyio


PATIENCE_SECONDS = 20.0


async def test_a_conflict_that_was_not_observed_is_reported_once(two: list[Journal]):
    a, b = two
    berlin, paris = stream(a, "berlin"), stream(b, "paris")
    await berlin.persist(ItemAdded("from berlin"))
    await paris.persist(ItemAdded("from paris"))
    await send(b, a)
    reply = await berlin.persist(ItemAdded("again"))
    assert reply.concurrent_update_detected
    assert skus(reply.concurrent_updates) == ["from paris"]
    assert reply.version == {"berlin": 2}
    assert reply.version.compare(reply.concurrent_updates[0].version) is CausalOrder.CONCURRENT
    reply = await berlin.persist(ItemAdded("informed"))
    assert not reply.concurrent_update_detected
    assert reply.version == {"berlin": 3, "paris": 1}


async def test_a_query_counts_as_observing_its_events(two: list[Journal]):
    a, b = two
    berlin, paris = stream(a, "berlin"), stream(b, "paris")
    await berlin.persist(added("1", "2"))
    await send(a, b)
    assert await paris.query().run_collect() == added("1", "2")
    reply = await paris.persist(ItemAdded("3"))
    assert not reply.concurrent_update_detected
    assert reply.version == {"berlin": 2, "paris": 1}


async def test_handles_of_one_journal_are_concurrent_too(journal: Journal):
    berlin, paris = stream(journal, "berlin"), stream(journal, "paris")
    await berlin.persist(ItemAdded("1"))
    reply = await paris.persist(ItemAdded("2"))
    assert (skus(reply.concurrent_updates), reply.version) == (["1"], {"paris": 1})
    await paris.persist(ItemAdded("3"))
    reply = await berlin.persist(ItemAdded("4"))
    assert (skus(reply.concurrent_updates), reply.version) == (["2", "3"], {"berlin": 2})


async def test_each_of_several_concurrent_writers_learns_of_the_ones_before(journal: Journal):
    replies: list[PersistReply[OrderEvent]] = []

    async def persist(replica_id: str) -> None:
        replies.append(await stream(journal, replica_id).persist(ItemAdded(replica_id)))

    async with anyio.create_task_group() as group:
        for number in range(20):
            group.start_soon(persist, f"replica-{number}")
    order = skus(await stream(journal, "reader").records().run_collect())
    for reply in replies:
        assert skus(reply.concurrent_updates) == order[: reply.sequence_number - 1]


async def test_only_the_events_consumed_from_a_query_are_observed(journal: Journal):
    writer = stream(journal, "writer")
    await writer.persist(added(*map(str, range(20))))
    for taken in range(1, 20, 4):
        reader = stream(journal, f"reader-{taken}")
        count = 0
        async with aclosing(aiter(reader.query())) as events:
            async for _ in events:
                count += 1
                assert reader.observed == {"writer": count}
                if count == taken:
                    break
        assert reader.observed == {"writer": taken}
        mapped = stream(journal, f"mapped-{taken}")
        assert len(await mapped.query().map(str).take(taken).run_collect()) == taken
        assert mapped.observed == {"writer": taken}


async def test_a_live_query_observes_what_it_yields(two: list[Journal]):
    a, b = two
    berlin, paris = stream(a, "berlin"), stream(b, "paris")
    await berlin.persist(ItemAdded("1"))
    with anyio.fail_after(PATIENCE_SECONDS):
        async with aclosing(aiter(paris.live_records())) as records:
            await send(a, b)
            assert (await anext(records)).version == paris.observed == {"berlin": 1}
            await berlin.persist(ItemAdded("2"))
            await send(a, b)
            assert (await anext(records)).version == paris.observed == {"berlin": 2}
        assert not (await paris.persist(ItemAdded("3"))).concurrent_update_detected


async def test_observing_an_event_observes_what_its_writer_had_observed(two: list[Journal]):
    a, b = two
    await stream(a, "berlin").persist(added("1", "2"))
    paris = stream(a, "paris")
    await paris.query().run_drain()
    await paris.persist(ItemAdded("3"))
    await send(a, b)
    rome = stream(b, "rome")
    (last,) = await rome.records(after=2).run_collect()
    assert rome.observed == last.version == {"berlin": 2, "paris": 1}
    assert not (await rome.persist(ItemAdded("4"))).concurrent_update_detected


async def test_a_concurrent_event_that_arrives_is_a_conflict(two: list[Journal]):
    a, b = two
    berlin, paris = stream(a, "berlin"), stream(b, "paris")
    await berlin.persist(ItemAdded("1"))
    with anyio.fail_after(PATIENCE_SECONDS):
        async with aclosing(aiter(berlin.conflicts())) as conflicts:
            await send(a, b)
            await paris.query().run_drain()
            await paris.persist(ItemAdded("follows"))
            await send(b, a)
            await paris.persist(ItemAdded("concurrent"))
            await berlin.persist(ItemAdded("2"))
            await send(b, a)
            found: RecordedEvent[OrderEvent] = await anext(conflicts)
            assert skus([found]) == ["concurrent"], "what followed was reported by the reply and is observed"
            reply = await berlin.persist(ItemAdded("3"))
            assert skus(reply.concurrent_updates) == ["concurrent"], "a conflict that was yielded is not observed"


@pytest.mark.slow
@pytest.mark.parametrize("reads_first", ["the query", "conflicts"])
async def test_a_conflict_is_reported_even_if_a_live_query_of_the_handle_has_yielded_it(
    two: list[Journal], reads_first: str
):
    a, b = two
    berlin, paris = stream(a, "berlin"), stream(b, "paris")
    await berlin.persist(ItemAdded("1"))
    conflicts = berlin.conflicts()
    seen: list[str] = []

    async def follow() -> None:
        found: RecordedEvent[OrderEvent] = await conflicts.run_first()
        seen.append(found.data.sku)

    with anyio.fail_after(PATIENCE_SECONDS):
        async with anyio.create_task_group() as tasks, aclosing(aiter(berlin.live_query(after=1))) as query:
            if reads_first == "conflicts":
                tasks.start_soon(follow)
                await anyio.wait_all_tasks_blocked()
            await paris.persist(ItemAdded("concurrent"))
            await send(b, a)
            assert (await anext(query)).sku == "concurrent"
            berlin.observe(await paris.version())
            if reads_first == "the query":
                tasks.start_soon(follow)
    assert seen == ["concurrent"]


async def test_an_event_that_follows_an_observed_one_is_not_a_conflict(two: list[Journal]):
    a, b = two
    berlin, paris = stream(a, "berlin"), stream(b, "paris")
    await berlin.persist(ItemAdded("1"))
    conflicts = berlin.conflicts()
    await send(a, b)
    await paris.query().run_drain()
    await paris.persist(ItemAdded("follows"))
    await send(b, a)
    await stream(b, "oslo").persist(ItemAdded("concurrent"))
    await berlin.query().run_drain()
    await send(b, a)
    with anyio.fail_after(PATIENCE_SECONDS):
        assert skus([await conflicts.run_first()]) == ["concurrent"]


async def test_an_observed_conflict_is_not_reported_again(two: list[Journal]):
    a, b = two
    berlin = stream(a, "berlin")
    await berlin.persist(ItemAdded("1"))
    await stream(b, "paris").persist(ItemAdded("2"))
    await send(b, a)
    conflict = await berlin.conflicts().run_first()
    berlin.observe(conflict)
    reply = await berlin.persist(ItemAdded("3"))
    assert (reply.concurrent_update_detected, reply.version) == (False, {"berlin": 2, "paris": 1})
    with pytest.raises(ValueError, match="does not belong to stream 'order-18'"):
        stream(a, "berlin", "order-18").observe(conflict)


async def test_a_version_from_another_reader_can_be_observed(two: list[Journal]):
    a, b = two
    await stream(b, "paris").persist(added("1", "2"))
    await send(b, a)
    berlin = stream(a, "berlin")
    berlin.observe(VersionVector({"paris": 1}))
    reply = await berlin.persist(ItemAdded("3"))
    assert (skus(reply.concurrent_updates), reply.version) == (["2"], {"berlin": 1, "paris": 1})


@pytest.mark.parametrize("seen", [5, "berlin", None, {"berlin": 1}])
async def test_only_records_and_versions_can_be_observed(memory_journal: Journal, seen):
    events = stream(memory_journal, "berlin")
    with pytest.raises(TypeError, match=re.escape(f"observe takes RecordedEvents and VersionVectors, not {seen!r}")):
        events.observe(VersionVector({"lisbon": 1}), seen)
    assert not events.observed


@pytest.mark.slow
async def test_concurrent_events_stay_unobserved_if_there_are_too_many_to_report(journal: Journal):
    count = CONCURRENT_RECORDS_MAX + 10
    await stream(journal, "paris").persist(added(*map(str, range(count))))
    berlin = stream(journal, "berlin")
    for number in (1, 2):
        reply = await berlin.persist(ItemAdded("x"))
        assert skus(reply.concurrent_updates) == [str(n) for n in range(10, count)]
        assert (reply.version, berlin.observed) == ({"berlin": number}, {"berlin": number})
    await berlin.query().run_drain()
    assert not (await berlin.persist(ItemAdded("x"))).concurrent_update_detected
