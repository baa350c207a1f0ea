"""Persisting to a stream that several replicas write to, in one journal and in several."""

from contextlib import aclosing
from pathlib import Path

import anyio
import pytest

from calliope import (
    ExpectedVersionError,
    Journal,
    ReplicaIdInUseError,
    StreamKindError,
)
from calliope.stores.replica import stream_versions
from crdts import VersionVector
from tests.unit.calliope.orders import ItemAdded, OrderEvent, Paid, added
from tests.unit.calliope.replicas import exchange, send, store_of
from tests.unit.calliope.streams.replicated_orders import skus, stream

pytestmark = pytest.mark.anyio


PATIENCE_SECONDS = 20.0


async def test_queries_yield_persisted_events_in_order(journal: Journal):
    events = stream(journal, "berlin")
    assert await events.query().run_collect() == []
    await events.persist(ItemAdded("a", 2))
    await events.persist([ItemAdded("b"), Paid(5)])
    assert await events.query().run_collect() == [ItemAdded("a", 2), ItemAdded("b"), Paid(5)]
    assert await events.query(after=1, until=2).run_collect() == [ItemAdded("b")]
    assert [record.sequence_number for record in await journal.records().run_collect()] == [1, 2, 3]


async def test_each_event_of_a_request_has_a_version_of_its_own(journal: Journal):
    events = stream(journal, "berlin")
    await events.persist(ItemAdded("a"))
    reply = await events.persist(added("b", "c"))
    assert [record.version for record in reply.records] == [{"berlin": 2}, {"berlin": 3}]
    assert (reply.version, reply.sequence_number, reply.position) == ({"berlin": 3}, 3, 3)
    assert not reply.concurrent_update_detected
    assert reply.concurrent_updates == ()
    assert {record.replica_id for record in reply.records} == {"berlin"}
    assert await events.version() == events.observed == {"berlin": 3}
    assert await events.sequence_number() == 3


async def test_an_event_is_equal_on_every_replica(two: list[Journal]):
    a, b = two
    await stream(b, "paris", "elsewhere").persist(ItemAdded("first"))
    berlin = stream(a, "berlin")
    await berlin.persist(added("x", "y"), tags=("red",), metadata={"k": [1]}, event_id="named")
    await send(a, b)
    ours = await berlin.records().run_collect()
    theirs = await stream(b, "paris").records().run_collect()
    for record, copy in zip(ours, theirs, strict=True):
        for name in ("id", "type", "stream_id", "version", "replica_id", "timestamp", "tags", "metadata", "data"):
            assert getattr(record, name) == getattr(copy, name)
        assert copy.position == record.position + 1
    assert [record.id == "named" for record in theirs] == [True, False]
    assert len({record.id for record in theirs}) == 2


async def test_a_new_handle_continues_the_numbering(journal: Journal):
    await stream(journal, "paris").persist(ItemAdded("0"))
    first = stream(journal, "berlin")
    await first.query().run_drain()
    await first.persist(added("1", "2"))
    second = stream(journal, "berlin")
    reply = await second.persist(ItemAdded("3"))
    assert reply.version == {"berlin": 3, "paris": 1}, "what the former handle had observed when it wrote"
    assert not reply.concurrent_update_detected


async def test_numbering_continues_in_a_reopened_journal(tmp_path: Path, anyio_backend: str):
    async with Journal.open(tmp_path / "journal.db") as journal:
        await stream(journal, "berlin").persist(added("1", "2"))
        log_id = store_of(journal).log_id
    async with Journal.open(tmp_path / "journal.db") as journal:
        assert store_of(journal).log_id == log_id
        reply = await stream(journal, "berlin").persist(ItemAdded("3"))
        assert reply.version == {"berlin": 3}
        assert store_of(journal).vector == {log_id: 2}


async def test_two_live_handles_with_one_replica_id_are_an_error(journal: Journal):
    first, second = stream(journal, "berlin"), stream(journal, "berlin")
    await first.persist(ItemAdded("1"))
    await second.persist(ItemAdded("2"))
    with pytest.raises(ReplicaIdInUseError, match="another handle has written to stream 'order-17'") as raised:
        await first.persist(ItemAdded("3"))
    assert (raised.value.stream_id, raised.value.replica_id) == ("order-17", "berlin")
    assert len(await stream(journal, "reader").query().run_collect()) == 2
    assert (await second.persist(ItemAdded("3"))).version == {"berlin": 3}
    assert (await stream(journal, "berlin", "another").persist(ItemAdded("1"))).version == {"berlin": 1}


async def test_a_handle_goes_on_after_it_has_read_the_event_of_another_one(journal: Journal):
    resolver = stream(journal, "berlin")
    await resolver.persist(ItemAdded("1"))
    await stream(journal, "berlin").persist(added("2", "3"))
    await resolver.query(until=2).run_drain()
    with pytest.raises(ReplicaIdInUseError):
        await resolver.persist(ItemAdded("4"))
    await resolver.query().run_drain()
    reply = await resolver.persist(ItemAdded("4"))
    assert (reply.version, reply.concurrent_update_detected) == ({"berlin": 4}, False)


async def test_simultaneous_requests_that_follow_the_journal_can_persist_twice(journal: Journal):
    async def request() -> None:
        events = journal.replicated_event_stream("order-17", OrderEvent, replica_id="berlin", follows="journal")
        for sku in "12":
            await events.persist(ItemAdded(sku))

    async with anyio.create_task_group() as group:
        for _ in range(10):
            group.start_soon(request)
    records = await stream(journal, "reader").records().run_collect()
    assert [record.version for record in records] == [{"berlin": number} for number in range(1, 21)]


@pytest.mark.parametrize("concurrent", [[], ["lisbon"]])
async def test_a_repeated_request_reads_only_back_to_its_concurrent_events(journal: Journal, monkeypatch, concurrent):
    events = stream(journal, "berlin")
    await events.persist(added(*"x" * 200))
    for replica_id in concurrent:
        await stream(journal, replica_id).persist(ItemAdded(replica_id))
    await events.persist(ItemAdded("once"), event_id="request")
    searched, search = [], stream_versions._unobserved

    def counted(records, *arguments):
        return search((searched.append(record) or record for record in records), *arguments)

    monkeypatch.setattr(stream_versions, "_unobserved", counted)
    reply = await events.persist(ItemAdded("once"), event_id="request")
    assert (skus(reply.concurrent_updates), len(searched)) == (concurrent, len(concurrent))


async def test_a_new_handle_merges_only_the_last_of_many_ended_logs(memory_journal: Journal, monkeypatch):
    for number in range(1, 21):
        await store_of(memory_journal).use_log(f"berlin~{number}")
        await stream(memory_journal, "berlin").persist(ItemAdded("1"))
    merges, merge = [], stream_versions.StreamVersions._merge
    monkeypatch.setattr(stream_versions.StreamVersions, "_merge", lambda *call: merges.extend(call[2]) or merge(*call))
    reply = await stream(memory_journal, "berlin").persist(ItemAdded("2"))
    assert (len(reply.version), sum(reply.version.values()), len(merges)) == (20, 21, 1)


@pytest.mark.parametrize("follows", ["observed", "journal"])
@pytest.mark.parametrize("reads", [False, True])
async def test_a_replica_id_that_is_used_elsewhere_too_is_an_error(two: list[Journal], follows, reads):
    a, b = two
    here = a.replicated_event_stream("order-17", OrderEvent, replica_id="berlin", follows=follows)
    there = stream(b, "berlin")
    await here.persist(ItemAdded("1"))
    await send(a, b)
    await there.persist(ItemAdded("2"))
    await send(b, a)
    if reads:
        await here.query().run_drain()
    with pytest.raises(ReplicaIdInUseError, match="give each journal a replica id of its own"):
        await here.persist(ItemAdded("3"))


async def test_many_tasks_persist_with_one_handle(journal: Journal):
    events = stream(journal, "berlin")
    async with anyio.create_task_group() as group:
        for number in range(50):
            group.start_soon(events.persist, ItemAdded(str(number)))
    records = await events.records().run_collect()
    assert [record.version for record in records] == [{"berlin": number} for number in range(1, 51)]


async def test_the_expected_version_is_the_local_sequence_number(two: list[Journal]):
    a, b = two
    await stream(a, "berlin").persist(added("1", "2"), expected_version=0)
    paris = stream(b, "paris")
    await paris.persist(ItemAdded("3"), expected_version=0)
    await send(a, b)
    with pytest.raises(ExpectedVersionError) as raised:
        await paris.persist(ItemAdded("4"), expected_version=1)
    assert raised.value.actual == 3
    assert (await paris.persist(ItemAdded("4"), expected_version=3)).sequence_number == 4


async def test_a_request_is_written_once_and_gives_the_first_reply_again(journal: Journal):
    await stream(journal, "paris").persist(ItemAdded("0"))
    events = stream(journal, "berlin")
    first = await events.persist(added("1", "2"), event_id="id")
    await events.persist(ItemAdded("3"))
    for again in (events, stream(journal, "berlin"), stream(journal, "rome")):
        reply = await again.persist(ItemAdded("other"), event_id="id", expected_version=0)
        assert reply == first
        assert skus(reply.concurrent_updates) == skus(first.concurrent_updates) == ["0"]
    assert await events.sequence_number() == 4
    assert (await events.persist(ItemAdded("4"))).version == {"berlin": 4, "paris": 1}


async def test_an_event_id_that_two_replicas_used_keeps_both_events(two: list[Journal]):
    a, b = two
    berlin, paris = stream(a, "berlin"), stream(b, "paris")
    ours = await berlin.persist(ItemAdded("1"), event_id="id")
    theirs = await paris.persist(ItemAdded("2"), event_id="id")
    await exchange(a, b)
    assert await berlin.sequence_number() == await paris.sequence_number() == 2
    assert await berlin.persist(ItemAdded("3"), event_id="id") == ours
    assert await paris.persist(ItemAdded("3"), event_id="id") == theirs


async def test_a_request_that_arrived_is_not_written_again(two: list[Journal]):
    a, b = two
    await stream(a, "berlin").persist(ItemAdded("1"), event_id="id")
    await send(a, b)
    reply = await stream(b, "paris").persist(ItemAdded("1"), event_id="id")
    assert (reply.records[0].replica_id, reply.version) == ("berlin", {"berlin": 1})
    assert await stream(b, "paris").sequence_number() == 1


async def test_a_stream_is_plain_or_replicated_from_its_first_event_on(journal: Journal):
    await journal.event_stream("plain", OrderEvent).persist(ItemAdded("1"))
    with pytest.raises(StreamKindError, match="stream 'plain' is plain, not replicated"):
        await stream(journal, "berlin", "plain").persist(ItemAdded("2"))
    await stream(journal, "berlin", "replicated").persist(ItemAdded("1"))
    with pytest.raises(StreamKindError, match="stream 'replicated' is replicated, not plain"):
        await journal.event_stream("replicated", OrderEvent).persist(ItemAdded("2"))


async def test_a_replicated_stream_can_have_the_same_id_as_a_plain_one(two: list[Journal]):
    a, b = two
    plain = a.event_stream("order-17", OrderEvent)
    await plain.persist(added("plain 1", "plain 2"))
    await stream(b, "paris").persist(ItemAdded("replicated 1"))
    await send(b, a)
    berlin = stream(a, "berlin")
    await plain.persist(ItemAdded("plain 3"), expected_version=2)
    reply = await berlin.persist(ItemAdded("replicated 2"), expected_version=1)
    assert skus(reply.concurrent_updates) == ["replicated 1"]
    assert await plain.query().run_collect() == added("plain 1", "plain 2", "plain 3")
    assert await berlin.query().run_collect() == added("replicated 1", "replicated 2")
    assert (await plain.version(), await berlin.sequence_number()) == (3, 2)
    summaries = [(s.stream_id, s.kind, s.sequence_number) for s in await a.streams().run_collect()]
    assert summaries == [("order-17", "plain", 3), ("order-17", "replicated", 2)]
    with anyio.fail_after(PATIENCE_SECONDS):
        async with aclosing(aiter(plain.live_query(after=2))) as live:
            assert await anext(live) == ItemAdded("plain 3")
            await berlin.persist(ItemAdded("replicated 3"))
            await plain.persist(ItemAdded("plain 4"))
            assert await anext(live) == ItemAdded("plain 4")
    await send(a, b)
    assert len(await stream(b, "rome").query().run_collect()) == 3


async def test_invalid_tags_are_named(memory_journal: Journal):
    with pytest.raises(TypeError, match="tags must be a str or a collection of them, not 5"):
        await stream(memory_journal, "berlin").persist(ItemAdded("x"), tags=5)  # type: ignore[arg-type]


async def test_in_a_later_log_a_replica_starts_numbering_again(journal: Journal):
    store = store_of(journal)
    await store.use_log("berlin~1")
    events = stream(journal, "berlin")
    await events.persist(added("1", "2"))
    await store.use_log("berlin~2")
    reply = await events.persist(ItemAdded("3"))
    assert (reply.version, reply.records[0].replica_id) == ({"berlin": 2, "berlin~2": 1}, "berlin")
    assert not reply.concurrent_update_detected
    await store.use_log("berlin~1")
    assert (await events.persist(ItemAdded("4"))).version == {"berlin": 3, "berlin~2": 1}
    assert store.vector == {"berlin~1": 2, "berlin~2": 1}


async def test_a_new_handle_in_a_later_log_has_observed_the_events_of_its_replica_in_the_earlier_log(
    journal: Journal,
):
    store = store_of(journal)
    await store.use_log("berlin~1")
    await stream(journal, "lisbon").persist(ItemAdded("1"))
    events = stream(journal, "berlin")
    await events.query().run_drain()
    await events.persist(ItemAdded("2"))
    await stream(journal, "oslo").persist(ItemAdded("3"))
    await store.use_log("berlin~2")
    reply = await stream(journal, "berlin").persist(ItemAdded("4"))
    assert reply.version == {"lisbon": 1, "berlin": 1, "berlin~2": 1}
    assert skus(reply.concurrent_updates) == ["3"]


async def test_a_handle_that_wrote_in_a_later_log_can_continue_in_the_earlier_one(journal: Journal):
    store = store_of(journal)
    await store.use_log("berlin~1")
    await stream(journal, "berlin").persist(ItemAdded("1"))  # by an earlier handle
    await store.use_log("berlin~2")
    events = stream(journal, "berlin")
    await events.persist(ItemAdded("2"))
    await store.use_log("berlin~1")
    assert (await events.persist(ItemAdded("3"))).version == {"berlin": 2, "berlin~2": 1}
    other = stream(journal, "berlin")
    await other.persist(ItemAdded("4"))
    with pytest.raises(ReplicaIdInUseError):
        await events.persist(ItemAdded("5"))


async def test_a_cancelled_persist_is_written_as_a_whole_or_not_at_all(journal: Journal):
    events = stream(journal, "berlin")
    for turns in range(10):
        async with anyio.create_task_group() as group:
            group.start_soon(lambda turns=turns: events.persist(added("1", "2"), event_id=f"id-{turns}"))
            for _ in range(turns):
                await anyio.lowlevel.checkpoint()
            group.cancel_scope.cancel()
        assert len((await events.persist(added("1", "2"), event_id=f"id-{turns}")).records) == 2
    records = await events.records().run_collect()
    assert [record.version for record in records] == [{"berlin": number} for number in range(1, 21)]


@pytest.mark.parametrize(
    ("replica_id", "error", "complaint"),
    [
        ("", ValueError, "replica_id must not be empty"),
        ("a~b", ValueError, "replica_id 'a~b' must not contain '~'"),
        ("x" * 256, ValueError, "must have at most 255 bytes"),
        ("a\0", ValueError, "must not contain NUL"),
        (7, TypeError, "replica_id must be a str, not 7"),
    ],
)
async def test_an_illegal_replica_id_is_refused(memory_journal: Journal, replica_id, error, complaint):
    with pytest.raises(error, match=complaint):
        stream(memory_journal, replica_id)


async def test_a_handle_describes_itself(memory_journal: Journal):
    assert repr(stream(memory_journal, "berlin")) == "<ReplicatedEventStream 'order-17' replica_id='berlin'>"
    assert stream(memory_journal, "berlin").observed == VersionVector()
