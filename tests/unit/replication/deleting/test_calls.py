"""`delete_stream` and `delete_events` with `replicated=True`: what they choose, refuse and report."""

from datetime import timedelta

import pytest

from calliope import Journal
from calliope.domain import Decider, Repository, first_stands
from calliope.errors import EventsRemovedError, StreamKindError, ViewNeedsEventsError
from calliope.event import definition_of
from calliope.retention import Removed
from calliope.retention.rebuilt_views import RebuiltView, note_view
from replication.deleting.reports import KEEPS, LACKS, UNKNOWN
from tests.unit.replication.deleting.sites import Noted, allow, delete, deleting, note, texts_of
from tests.unit.replication.homes.box_office import settle
from tests.unit.replication.nodes.operation.clusters import with_virtual_wall_clock


def counts(node, evolved: list, **options) -> Repository:
    def evolve(count: int, event: Noted) -> int:
        evolved.append(event)
        return count + 1

    decider = Decider[int, Noted, Noted](0, lambda command, _: command, evolve)
    return Repository(node.journal, decider, Noted, conflict_policy=first_stands, **options)


async def stream_ids(node, prefix: str) -> list[str]:
    return [each.stream_id async for each in node.journal.streams(prefix)]


@pytest.mark.slow
@with_virtual_wall_clock
async def test_one_call_deletes_the_plain_and_the_replicated_streams_of_a_customer(cluster):
    cluster.local = ["acme/cache"]
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await berlin.journal.event_stream("acme/cache", Noted).persist(Noted("local"))
    for _ in range(8):
        await counts(paris, [], state_type=int, snapshot_every=2).execute("acme/count", Noted("x"))
    await note(paris, "acme-2/chat", "kept")
    await settle()
    assert await stream_ids(berlin, "calliope:snapshots:acme/")
    assert await berlin.journal.delete_events(prefix="acme/", whole_streams=True, replicated=True) == Removed(9, 2)
    await settle()
    for node in (berlin, paris):
        assert await stream_ids(node, "acme") + await stream_ids(node, "calliope:snapshots") == ["acme-2/chat"]


@with_virtual_wall_clock
async def test_the_flag_deletes_a_plain_stream_too(cluster):
    cluster.local = ["cache"]
    [berlin] = await deleting(cluster, "berlin")
    await berlin.journal.event_stream("cache", Noted).persist(Noted("local"))
    assert [await delete(berlin, "cache"), await delete(berlin, "cache")] == [True, False]


@with_virtual_wall_clock
async def test_a_refused_call_deletes_nothing(cluster):
    [berlin] = await deleting(cluster, "berlin")
    await note(berlin, "chat", "a")
    with pytest.raises(StreamKindError, match="pass replicated=True"):
        await berlin.journal.delete_stream("chat")
    with pytest.raises(StreamKindError, match="cannot be closed"):
        await berlin.journal.delete_stream("chat", replicated=True, close=True)
    with pytest.raises(TypeError, match="True or False, not 'no'"):
        await berlin.journal.delete_stream("chat", replicated="no")
    with pytest.raises(ValueError, match="must not start with"):
        await delete(berlin, "calliope:home:receptor:mails")
    assert await berlin.journal.delete_events(prefix="chat", whole_streams=True) == Removed(replicated_streams=1)
    assert await texts_of(berlin, "chat") == ["a"]


@pytest.mark.anyio
async def test_a_journal_without_a_node_refuses_before_it_deletes_plain_streams():
    async with Journal.open("memory://") as journal:
        await journal.event_stream("chat", Noted).persist(Noted("a"))
        with pytest.raises(ValueError, match="allow_deletions"):
            await journal.delete_events(prefix="chat", whole_streams=True, replicated=True)
        with pytest.raises(StreamKindError, match="allow_deletions"):
            await journal.delete_stream("chat", replicated=True)
        assert await journal.event_stream("chat", Noted).version() == 1


@with_virtual_wall_clock
async def test_a_cut_keeps_the_last_change_whole_and_leaves_streams_with_snapshots_alone(cluster):
    [berlin] = await deleting(cluster, "berlin")
    stream = berlin.journal.replicated_event_stream("meter", Noted, follows="journal")
    for texts in ("ab", "c" * 40, "de"):
        await stream.persist(list(map(Noted, texts)))
        await settle()
    for _ in range(8):
        await counts(berlin, [], state_type=int, snapshot_every=2).execute("meter-count", Noted("x"))
    await settle()
    removed = await berlin.journal.delete_events(prefix="meter", older_than=timedelta(0), replicated=True)
    assert (removed, await texts_of(berlin, "meter")) == (Removed(42, 0, 1), ["d", "e"])


@with_virtual_wall_clock
async def test_a_view_that_an_erasure_rebuilds_keeps_its_replicated_streams(cluster):
    [berlin] = await deleting(cluster, "berlin")
    await note(berlin, "chat", "a")
    await note_view(berlin.journal.snapshots, "chats", RebuiltView("", [definition_of(Noted).name], []))
    choice = {"prefix": "chat", "whole_streams": True, "replicated": True}
    assert await berlin.journal.delete_events(**choice, tags="other") == Removed()
    with pytest.raises(ViewNeedsEventsError, match="'chat'"):
        await berlin.journal.delete_events(**choice)
    assert await berlin.journal.delete_events(**choice, views_may_lose_rows=True) == Removed(1, 1)


@pytest.mark.slow
@with_virtual_wall_clock
async def test_only_the_aggregate_that_lost_events_loads_again(cluster):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    repository = counts(paris, evolved := [])
    for name in ("kept", "gone") * 5:
        await repository.execute(name, Noted(name))
    await settle()
    await delete(berlin, "gone")
    await note(berlin, "gone", *"12345")  # the same version as before
    await settle()
    evolved.clear()
    assert [(await repository.execute(name, Noted("next"))).state for name in ("kept", "gone")] == [6, 6]
    assert {each.text for each in evolved} == {"next", *"12345"}


@pytest.mark.slow
@with_virtual_wall_clock
async def test_an_aggregate_in_memory_notices_deleted_events_behind_its_own(cluster):
    berlin, paris, _ = await deleting(cluster, "berlin", "paris", "oslo")
    cluster.part(["paris"], ["berlin", "oslo"])
    repository = counts(paris, [])
    await repository.execute("count", Noted("paris"))
    await note(berlin, "count", "berlin")
    await settle()
    cluster.network.heal()
    cluster.part(["berlin"], ["paris", "oslo"])  # Paris gets the event of Berlin, but Berlin not that of Paris
    await settle()
    await repository.execute("count", Noted("paris"))
    assert (await repository.load("count")).version == 3
    await delete(berlin, "count")
    cluster.network.heal()
    await settle()
    with pytest.raises(EventsRemovedError):
        await repository.execute("count", Noted("next"))


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_snapshot_that_crossed_the_deletion_gives_no_state(cluster):
    berlin, paris = await deleting(cluster, "berlin", "paris", keep_deleted_seconds=1)
    await note(berlin, "count", "a", "b")
    await settle()
    cluster.network.cut("berlin", "paris")
    await delete(berlin, "count")
    for _ in range(12):
        await counts(paris, [], state_type=int, snapshot_every=2).execute("count", Noted("late"))
    cluster.network.heal()
    await settle()
    oslo = await cluster.start("oslo", "berlin")
    await settle()
    for node in (berlin, paris, oslo):
        with pytest.raises(EventsRemovedError):
            await counts(node, [], state_type=int, snapshot_every=2).load("count")


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_node_names_the_members_that_have_not_deleted(cluster):
    berlin, _, _ = await deleting(cluster, "berlin", "paris", "oslo")
    await note(berlin, "chat", "a")
    await settle()
    assert await berlin.pending_deletions() == {}
    await cluster.stop("oslo")
    await delete(berlin, "chat")
    await settle()
    assert await berlin.pending_deletions() == {"oslo": LACKS}
    allow(cluster, allows=False)
    oslo = await cluster.start("oslo", "berlin")
    await settle()
    assert await berlin.pending_deletions() == {"oslo": KEEPS}
    assert await oslo.pending_deletions() == {"oslo": KEEPS, "paris": UNKNOWN}  # these two have not met
    await cluster.stop("oslo")
    allow(cluster)
    oslo = await cluster.start("oslo", "berlin")
    await settle()
    assert (await berlin.pending_deletions(), await texts_of(oslo, "chat")) == ({}, [])


@pytest.mark.slow
@pytest.mark.parametrize("choice", [{"prefix": "co"}, {"stream_id": "count"}], ids=str)
@with_virtual_wall_clock
async def test_a_deletion_of_whole_streams_takes_the_snapshots_whose_stream_is_gone(cluster, choice):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await note(berlin, "count", *"abcdefgh")
    await settle()
    cluster.network.cut("berlin", "paris")
    await delete(berlin, "count")
    quiet = Decider[int, Noted, Noted](0, lambda *_: [], lambda count, _: count + 1)
    options = {"conflict_policy": first_stands, "state_type": int, "snapshot_every": 2}
    await Repository(paris.journal, quiet, Noted, **options).execute("count", Noted("nothing"))
    cluster.network.heal()
    await settle()
    assert await stream_ids(berlin, "calliope:snapshots") == ["calliope:snapshots:count"]
    assert await berlin.journal.delete_events(**choice, whole_streams=True, replicated=True) == Removed()
    await settle()
    assert await stream_ids(paris, "calliope:snapshots") == []
