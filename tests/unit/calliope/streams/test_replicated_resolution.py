"""Concurrent versions: they are found and resolved, and are equal on every replica."""

from contextlib import suppress
from itertools import permutations
from pathlib import Path

import pytest

from calliope import ConcurrentVersions, ExpectedVersionError, Journal, ReplicatedEventStream
from calliope.flow import Source
from tests.unit.calliope.orders import ItemAdded, OrderEvent, Paid
from tests.unit.calliope.replicas import exchange, opened_journals, send

pytestmark = pytest.mark.anyio


def price(journal: Journal, replica_id: str) -> ReplicatedEventStream[OrderEvent]:
    return journal.replicated_event_stream("price-17", OrderEvent, replica_id=replica_id, follows="observed")


async def latest_of(journal: Journal) -> ConcurrentVersions[OrderEvent]:
    """Fold all records in the order of this journal, as a reader would."""
    return await price(journal, "reader").records().run_fold(ConcurrentVersions(), ConcurrentVersions.adding)


async def test_an_event_that_was_observed_is_not_among_the_latest(memory_journal: Journal):
    events = price(memory_journal, "berlin")
    await events.persist([Paid(1), Paid(2)])
    await events.persist(Paid(3))
    latest = await latest_of(memory_journal)
    assert [record.data for record in latest] == [Paid(3)]
    assert (latest.is_concurrent, len(latest), latest.version) == (False, 1, {"berlin": 3})


async def test_a_reply_lists_the_events_to_resolve(memory_journal: Journal):
    await price(memory_journal, "paris").persist([Paid(1), Paid(2)])
    reply = await price(memory_journal, "berlin").persist([Paid(3), Paid(4)])
    latest = ConcurrentVersions.of_reply(reply)
    assert {record.data for record in latest} == {Paid(2), Paid(4)}
    assert latest == await latest_of(memory_journal) == ConcurrentVersions.of(latest)
    assert hash(latest) == hash(ConcurrentVersions(reversed(list(latest))))
    assert latest.is_concurrent
    assert latest.version == {"paris": 2, "berlin": 2}


async def test_the_order_of_records_does_not_matter(memory_journal: Journal):
    for replica_id in ("a", "b", "c"):
        await price(memory_journal, replica_id).persist(Paid(1))
    reader = price(memory_journal, "d")
    await reader.query(until=2).run_drain()
    await reader.persist(Paid(2))
    records = await price(memory_journal, "reader").records().run_collect()
    expected = await latest_of(memory_journal)
    assert len(expected) == 2
    for order in permutations(records):
        assert ConcurrentVersions(order) == expected
        assert ConcurrentVersions([*order, *order]) == expected
        assert ConcurrentVersions(order).last_written().data == expected.last_written().data


async def test_a_rule_chooses_the_same_event_on_every_replica(memory_journal: Journal):
    for replica_id, amount in (("berlin", 3), ("paris", 1), ("rome", 2)):
        await price(memory_journal, replica_id).persist(Paid(amount))
    latest = await latest_of(memory_journal)
    assert latest.last_written().data == Paid(2)
    assert latest.preferring("vienna", "paris", "berlin").data == Paid(1)
    assert latest.preferring("vienna").data == Paid(2), "without a preferred replica, the last event wins"
    assert latest.preferring().data == Paid(2)
    assert latest.merged(lambda one, other: one if one.amount > other.amount else other) == Paid(3)


async def test_only_records_can_be_among_the_latest():
    with pytest.raises(TypeError, match="must be a RecordedEvent, not 5"):
        ConcurrentVersions([5])  # type: ignore[list-item]


async def test_choosing_among_no_records_is_an_error():
    nothing: ConcurrentVersions[OrderEvent] = ConcurrentVersions()
    assert (len(nothing), nothing.is_concurrent, nothing.version) == (0, False, {})
    for choose in (nothing.last_written, nothing.preferring, lambda: nothing.merged(lambda one, other: one)):
        with pytest.raises(ValueError, match="no events"):
            choose()
    assert nothing != 7
    assert repr(nothing) == "<ConcurrentVersions []>"


@pytest.mark.parametrize("kind", ["memory", "sqlite"])
async def test_a_resolution_is_the_latest_on_every_replica(kind: str, tmp_path: Path, anyio_backend: str):
    async with opened_journals(kind, tmp_path, "abc") as (a, b, c):
        await price(a, "berlin").persist(Paid(1))
        await price(b, "paris").persist(Paid(2))
        await exchange(a, b, c)
        latest = await latest_of(c)
        reply = await latest.resolve(price(c, "rome"), latest.last_written().data, tags="resolution")
        assert reply.version == {"berlin": 1, "paris": 1, "rome": 1}
        assert not reply.concurrent_update_detected
        await exchange(a, b, c)
        for journal in (a, b, c):
            assert [record.data for record in await latest_of(journal)] == [Paid(2)]


async def test_replicas_that_resolve_concurrently_converge(tmp_path: Path, anyio_backend: str):
    async with opened_journals("memory", tmp_path, "ab") as (a, b):
        await price(a, "berlin").persist(Paid(1))
        await price(b, "paris").persist(Paid(2))
        await exchange(a, b)
        await (await latest_of(a)).resolve(price(a, "berlin"), Paid(1))
        await (await latest_of(b)).resolve(price(b, "paris"), Paid(3))
        await exchange(a, b)
        here, there = await latest_of(a), await latest_of(b)
        assert here == there
        assert here.is_concurrent
        assert here.last_written().data == there.last_written().data == Paid(3)
        await here.resolve(price(a, "berlin"), here.last_written().data)
        await send(a, b)
        assert not (await latest_of(b)).is_concurrent


async def test_a_resolution_can_require_that_no_event_arrived_meanwhile(memory_journal: Journal):
    await price(memory_journal, "berlin").persist(Paid(1))
    await price(memory_journal, "paris").persist(Paid(2))
    latest = await latest_of(memory_journal)
    await price(memory_journal, "vienna").persist(Paid(3))
    rome = price(memory_journal, "rome")
    with pytest.raises(ExpectedVersionError):
        await latest.resolve(rome, Paid(2), expected_version=2)
    reply = await latest.resolve(rome, Paid(2))
    assert [record.data for record in reply.concurrent_updates] == [Paid(3)]


async def test_events_of_another_stream_are_not_resolved_here(memory_journal: Journal):
    await price(memory_journal, "berlin").persist(Paid(1))
    other = memory_journal.replicated_event_stream("other", OrderEvent, replica_id="berlin", follows="observed")
    with pytest.raises(ValueError, match="does not belong to stream 'other'"):
        await (await latest_of(memory_journal)).resolve(other, ItemAdded("x"))
    assert await other.sequence_number() == 0


async def conflict_in(journal: Journal) -> None:
    for replica_id, amount in (("berlin", 1), ("paris", 2)):
        await journal.replicated_event_stream("price-17", Paid, replica_id=replica_id, follows="observed").persist(
            Paid(amount)
        )


async def edit(journal: Journal, event: OrderEvent, replica_id: str = "paris") -> None:
    stream = journal.replicated_event_stream("price-17", OrderEvent, replica_id=replica_id, follows="journal")
    await stream.persist(event)


async def run_resolver(journal: Journal, follows, *, reads_first: bool = False) -> None:
    """Resolve each conflict of the stored events, as a resolver does after its start."""
    stream = journal.replicated_event_stream("price-17", OrderEvent, replica_id="berlin", follows=follows)
    records = Source.from_iterable(await stream.records().run_collect()) if reads_first else stream.records()
    latest: ConcurrentVersions[OrderEvent] = ConcurrentVersions()
    async for record in records:
        latest = latest.adding(record)
        if latest.is_concurrent:
            await latest.resolve(stream, Paid(2))


@pytest.mark.parametrize("follows", ["journal", "observed"])
@pytest.mark.parametrize("reads_first", [False, True])
@pytest.mark.parametrize("editor", ["paris", "berlin"])
async def test_a_restarted_resolver_overwrites_no_edit(memory_journal, follows, reads_first, editor):
    await conflict_in(memory_journal)
    await run_resolver(memory_journal, follows, reads_first=reads_first)
    await edit(memory_journal, Paid(3), editor)
    with pytest.raises(ExpectedVersionError, match=r"is outdated.*nothing was written") as caught:
        await run_resolver(memory_journal, follows, reads_first=reads_first)
    assert (caught.value.expected, caught.value.actual, caught.value.stream_id) == (2, 4, "price-17")
    assert [record.data for record in await latest_of(memory_journal)] == [Paid(3)]


@pytest.mark.parametrize(
    ("follows", "editor", "editor_follows", "reason"),
    [
        ("observed", "rome", "observed", "would replace an event of replica 'rome'"),
        ("journal", "oslo", "observed", "would replace an event of replica 'oslo'"),
        ("observed", "oslo", "journal", "already follows the conflict"),
    ],
)
async def test_a_resolution_fails_after_an_unread_edit_until_that_is_read(
    journal, follows, editor, editor_follows, reason
):
    await conflict_in(journal)
    rome = journal.replicated_event_stream("price-17", OrderEvent, replica_id="rome", follows=follows)
    latest = ConcurrentVersions(await rome.records().run_collect())
    other = journal.replicated_event_stream("price-17", OrderEvent, replica_id=editor, follows=editor_follows)
    await other.persist(Paid(3))
    with pytest.raises(ExpectedVersionError, match=reason):
        await latest.resolve(rome, Paid(2), expected_version=None)
    assert await rome.sequence_number() == 3
    await ConcurrentVersions(await rome.records().run_collect()).resolve(rome, Paid(4))
    assert [record.data for record in await latest_of(journal)] == [Paid(4)]


async def test_of_two_resolutions_that_share_a_commit_one_is_stored(journal):
    await conflict_in(journal)
    latest = await latest_of(journal)

    async def resolve(amount):
        with suppress(ExpectedVersionError):
            await latest.resolve(price(journal, "rome"), Paid(amount))

    await Source.of(3, 4).map_async(resolve, 2).run_drain()
    assert await price(journal, "rome").sequence_number() == 3


async def test_a_resolution_that_is_sent_again_with_its_id_gets_the_first_reply(memory_journal):
    await conflict_in(memory_journal)
    latest, berlin = await latest_of(memory_journal), price(memory_journal, "berlin")
    first = await latest.resolve(berlin, Paid(2), event_id="once")
    await edit(memory_journal, Paid(3))
    assert await latest.resolve(berlin, Paid(2), event_id="once") == first
    await berlin.query().run_drain()
    assert await latest.resolve(berlin, Paid(2), event_id="once") == first


@pytest.mark.parametrize("is_read", [False, True])
async def test_one_field_can_be_resolved_after_a_later_event_that_was_read_or_counted(memory_journal, is_read):
    await conflict_in(memory_journal)
    await edit(memory_journal, ItemAdded("x"))
    rome = price(memory_journal, "rome")
    records = await (rome if is_read else price(memory_journal, "reader")).records().run_collect()
    reply = await ConcurrentVersions(records[:2]).resolve(rome, Paid(2), expected_version=None if is_read else 3)
    assert reply.sequence_number == 4


@pytest.mark.parametrize("make", [ConcurrentVersions, ConcurrentVersions.of])
async def test_the_concurrent_updates_alone_are_refused_even_if_there_are_none(memory_journal, make):
    for replica_id, others in (("berlin", []), ("paris", [Paid(1)])):
        reply = await price(memory_journal, replica_id).persist(Paid(1))
        with pytest.raises(TypeError, match=r"of_reply\(reply\).*list\(reply.concurrent_updates\)"):
            make(reply.concurrent_updates)
        assert [record.data for record in make(list(reply.concurrent_updates))] == others
