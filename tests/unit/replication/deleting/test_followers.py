"""What projections, sagas and receptors get of deleted events, also when they move."""

from datetime import timedelta

import anyio
import pytest

from calliope import UntypedEvent
from calliope.domain import EVERY_SITE, InMemory, ParkedEvents, Projection, Retention
from calliope.domain.reacting.deleted_causes import DeletedCauses
from calliope.errors import EventsRemovedError
from calliope.stores.protocol import Page
from calliope.stores.run import RecordRun
from tests.unit.replication.deleting.sites import Noted, allow, delete, deleting, note, shift_clock
from tests.unit.replication.homes.box_office import projection, receptor, run_a_while, saga, sell, settle, texts
from tests.unit.replication.nodes.operation.clusters import with_virtual_wall_clock

each_sender = pytest.mark.parametrize("follower", [saga, receptor])
each_mover = pytest.mark.parametrize("follower", [projection, receptor])


async def sell_each(node, *stream_ids: str) -> None:
    for stream_id in stream_ids:
        await sell(node, stream_id)
        await anyio.sleep(0.01)


async def marks_at(node) -> int:
    return len(await node.journal.newest_records(prefix="calliope:home:marks:", event_type=UntypedEvent).run_collect())


@pytest.mark.slow
@pytest.mark.parametrize("keep", [1, 86_400], ids=["never received", "received with the deletion"])
@pytest.mark.parametrize("follower", [saga, receptor, projection])
@with_virtual_wall_clock
async def test_only_a_saga_and_a_receptor_stop_at_a_stream_that_was_deleted_while_they_were_away(
    cluster, follower, keep
):
    berlin, paris = await deleting(cluster, "berlin", "paris", keep_deleted_seconds=keep)
    await run_a_while(follower(paris.journal, mails := [], home=EVERY_SITE))
    cluster.network.cut("berlin", "paris")
    await sell_each(berlin, "lost", "later")
    await delete(berlin, "lost")
    await settle()
    cluster.network.heal()
    await settle()
    for _ in range(0 if follower is projection else 2):  # a restart does not hide the loss
        with pytest.raises(EventsRemovedError, match="'mails' may lack commands"):
            await run_a_while(follower(paris.journal, mails, home=EVERY_SITE))
    await run_a_while(follower(paris.journal, mails, home=EVERY_SITE, skip_removed=follower is not projection))
    await run_a_while(follower(paris.journal, mails, home=EVERY_SITE))
    assert len(mails) == 1


@each_sender
@with_virtual_wall_clock
async def test_a_running_follower_stops_at_streams_that_never_arrived(cluster, follower):
    berlin, paris = await deleting(cluster, "berlin", "paris", keep_deleted_seconds=1)
    with pytest.raises(EventsRemovedError):  # noqa: PT012 - it stops during the block
        async with follower(paris.journal, [], home=EVERY_SITE).running():
            await settle()
            cluster.network.cut("berlin", "paris")
            await sell(berlin, "lost")
            await delete(berlin, "lost")
            await settle()
            cluster.network.heal()
            await settle()


@pytest.mark.slow
@each_sender
@with_virtual_wall_clock
async def test_handled_events_other_types_and_the_time_before_its_first_run_stop_no_follower(cluster, follower):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await sell_each(berlin, "kept", "before")
    await delete(berlin, "before")
    await settle()
    await run_a_while(follower(paris.journal, mails := [], home=EVERY_SITE))
    async with follower(paris.journal, mails, home=EVERY_SITE).running():
        await sell(berlin, "handled")
        await settle()
        await delete(berlin, "handled")
        await settle()
    await note(berlin, "chat", "of another type")
    await delete(berlin, "chat")
    await settle()
    await run_a_while(follower(paris.journal, mails, home=EVERY_SITE))
    assert len(mails) == 2
    await berlin.remove("paris")  # a newcomer then learns of a removal before it has the history
    oslo = await cluster.start("oslo", "berlin")
    await run_a_while(follower(oslo.journal, at_newcomer := [], home=EVERY_SITE))
    assert len(at_newcomer) >= 1  # it may get deleted events from the log before their deletion
    await sell(berlin, "lost")
    await delete(berlin, "lost")
    await settle()
    with pytest.raises(EventsRemovedError):
        await run_a_while(follower(oslo.journal, at_newcomer, home=EVERY_SITE))


@pytest.mark.slow
@each_sender
@pytest.mark.parametrize("later_deletions", [0, 6])
@with_virtual_wall_clock
async def test_a_follower_stops_at_its_backlog_that_is_deleted_after_its_first_run(cluster, follower, later_deletions):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await sell_each(berlin, *"abcdef")
    await settle()
    handled = await paris.journal.head()
    await sell_each(berlin, "unhandled", "before")
    await delete(berlin, "before")
    await settle()
    await begin_without_handling(follower, paris)
    for stream_id in ["unhandled", *"fedcba"[:later_deletions]]:
        await delete(berlin, stream_id)
    await settle()
    with pytest.raises(EventsRemovedError, match="may lack commands"):
        await run_a_while(follower(paris.journal, [], home=EVERY_SITE, after=handled))
    await run_a_while(follower(paris.journal, [], home=EVERY_SITE, skip_removed=True))
    await run_a_while(follower(paris.journal, [], home=EVERY_SITE))


async def begin_without_handling(follower, node) -> None:
    """Leave what a first run leaves that is killed at once."""
    await DeletedCauses(node.journal, "process" if follower is saga else "receptor", "mails").begin(is_new=True)


@pytest.mark.slow
@each_sender
@with_virtual_wall_clock
async def test_an_accepted_deletion_stays_accepted_when_handled_events_before_it_are_deleted(cluster, follower):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await sell_each(berlin, "handled", "before")
    await delete(berlin, "before")
    await settle()
    await run_a_while(follower(paris.journal, mails := [], home=EVERY_SITE))
    await delete(berlin, "handled")
    await settle()
    await run_a_while(follower(paris.journal, mails, home=EVERY_SITE))
    assert len(mails) == 1


@each_sender
@with_virtual_wall_clock
async def test_a_follower_stops_at_a_deletion_of_a_node_that_has_never_had_a_member(cluster, follower):
    allow(cluster)
    berlin = await cluster.start("berlin")
    assert berlin.journal._site.site.awaits_history
    await run_a_while(follower(berlin.journal, [], home=EVERY_SITE))
    await sell(berlin, "lost")
    await delete(berlin, "lost")
    with pytest.raises(EventsRemovedError, match="Their ids are in the range 'lost'"):
        await run_a_while(follower(berlin.journal, [], home=EVERY_SITE))


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_receptor_stops_at_a_deletion_that_its_page_has_skipped_after_reading_the_head(cluster, monkeypatch):
    berlin, _ = await deleting(cluster, "berlin", "paris")
    await run_a_while(receptor(berlin.journal, [], home=EVERY_SITE, prefix="lo"))
    await sell(berlin, "lost")
    store, read_all = berlin.journal.store, berlin.journal.store.read_all

    async def in_two_reads(selection, **arguments):
        if selection.prefix != "lo":
            return await read_all(selection, **arguments)
        monkeypatch.undo()
        head = await berlin.journal.head()
        await berlin.journal.reader.removals.last(head, 0)  # as any other reader does
        await delete(berlin, "lost")
        return Page(RecordRun(), head, head)

    monkeypatch.setattr(store, "read_all", in_two_reads)
    with pytest.raises(EventsRemovedError, match="may lack commands"):
        await run_a_while(receptor(berlin.journal, [], home=EVERY_SITE, prefix="lo"))


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_newcomer_says_that_it_never_got_the_events_of_a_cut(cluster):
    berlin, _ = await deleting(cluster, "berlin", "paris", keep_deleted_seconds=1)
    await sell_each(berlin, *"aa")
    await berlin.journal.delete_events(stream_id="a", replicated=True)
    await settle()
    oslo = await cluster.start("oslo", "berlin")
    await settle()
    with pytest.raises(EventsRemovedError, match="such as 'a' were deleted before they had reached this journal"):
        await run_a_while(projection(oslo.journal, [], home=EVERY_SITE))


@pytest.mark.slow
@each_mover
@pytest.mark.parametrize("deleted", ["c", "bc", "abc"])
@with_virtual_wall_clock
async def test_a_follower_moves_after_its_last_events_were_deleted(cluster, follower, deleted):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await sell_each(berlin, *"abc")
    await run_a_while(follower(berlin.journal, mails := [], home="berlin"))
    await sell(berlin, "d")
    for stream_id in deleted:
        await delete(berlin, stream_id)
    await settle()
    await (moved := follower(paris.journal, mails, home="paris")).take_over(resume=True)
    await run_a_while(moved)
    assert mails == [*"abcd"]


@pytest.mark.slow
@pytest.mark.parametrize("is_reported", [False, True], ids=["after the last mark", "before it"])
@with_virtual_wall_clock
async def test_an_open_event_from_a_clock_that_went_back_is_not_taken_for_finished(cluster, is_reported):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await sell_each(berlin, *"ab")
    mailing = projection(berlin.journal, mails := [], home="berlin", attempts=1)
    if not is_reported:
        await run_a_while(mailing)
    shift_clock(berlin, -50)
    await sell(berlin, "open")
    if is_reported:
        await run_a_while(projection(berlin.journal, _Refusing(mails, "open"), home="berlin", attempts=1))
    await delete(berlin, "b")
    await settle()
    await (moved := projection(paris.journal, mails, home="paris")).take_over(resume=True)
    await run_a_while(moved)
    assert mails[-1] == "open"


class _Refusing:
    def __init__(self, mails: list[str], refused: str) -> None:
        self._mails, self._refused = mails, refused

    def append(self, mail: str) -> None:
        assert mail != self._refused
        self._mails.append(mail)


@pytest.mark.slow
@each_mover
@pytest.mark.parametrize("is_finished", [True, False])
@with_virtual_wall_clock
async def test_a_moved_follower_stops_only_at_a_cut_of_unfinished_events(cluster, follower, is_finished):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await sell_each(berlin, *"aaa")
    await run_a_while(follower(berlin.journal, mails := [], home="berlin"))
    await sell_each(berlin, *("a" if is_finished else "aa"))
    await settle()
    await berlin.journal.delete_events(stream_id="a", replicated=True)
    await settle()
    await (moved := follower(paris.journal, mails, home="paris")).take_over(resume=True)
    if is_finished:
        await run_a_while(moved)
        assert mails == [*"aaaa"]
    else:
        with pytest.raises(EventsRemovedError):
            await run_a_while(moved)


@pytest.mark.slow
@pytest.mark.parametrize("is_parked", [False, True], ids=["unhandled", "parked"])
@with_virtual_wall_clock
async def test_a_moved_receptor_stops_at_a_deleted_stream_with_unfinished_commands(cluster, is_parked):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await sell_each(berlin, *("ba" if is_parked else "a"))
    await run_a_while(texts(berlin, [], failing=["b buyer"]))
    if not is_parked:
        await sell(berlin, "b")
    await settle()
    await delete(berlin, "b")
    await settle()
    await (moved := texts(paris, [])).take_over(resume=True)
    with pytest.raises(EventsRemovedError, match="may lack commands"):
        await run_a_while(moved)


@pytest.mark.slow
@with_virtual_wall_clock
async def test_old_marks_are_deleted_and_the_follower_still_resumes_with_its_parked_work(cluster):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    retention = Retention(berlin.journal, keep_finished=timedelta(seconds=10), replicated=True)
    await sell_each(paris, "first", "parked")  # only the oldest mark names this writer and this command
    async with texts(berlin, sent := [], failing=["parked buyer"]).running():
        for round_ in range(3):
            for number in range(8):
                await sell(berlin, f"{round_}-{number}")
                await anyio.sleep(6)
            await settle()
            await retention.apply()
            await settle()
            assert await marks_at(paris) == 1
    await sell(berlin, "open")
    await settle()
    sent.clear()
    await (moved := texts(paris, sent)).take_over(resume=True)
    await run_a_while(moved)
    assert sorted(sent) == ["open buyer", "open seller", "parked buyer"]


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_projection_goes_on_when_another_site_has_deleted_the_stream_of_its_parked_event(cluster):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await sell_each(berlin, "bad", "next")
    async with projection(paris.journal, _Refusing(mails := [], "bad"), home=EVERY_SITE, attempts=1).running():
        await settle()
        await delete(berlin, "bad")
        await settle()
        [parked] = await ParkedEvents(paris.journal).all()
        await ParkedEvents(paris.journal).retry(parked)
        await settle()
    assert (mails, await ParkedEvents(paris.journal).all()) == (["next"], [])


@pytest.mark.slow
@pytest.mark.parametrize("replays", [True, False])
@with_virtual_wall_clock
async def test_a_view_with_skip_removed_orders_what_a_cut_has_left_around_a_concurrent_event(cluster, replays, caplog):
    berlin, paris = await deleting(cluster, "berlin", "paris")
    await note(berlin, "other", "old", "new")
    await note(berlin, "meter", "1")
    await settle()
    cluster.network.cut("berlin", "paris")
    await note(paris, "meter", "late")
    await note(berlin, "meter", "2", "3")

    def viewing(node):
        view = Projection("view", node.journal, target := InMemory(dict), skip_removed=True)
        view.on(Noted)(lambda record, rows: rows.setdefault(record.stream_id, []).append(record.data.text))
        if replays:
            view.on_replay(lambda stream_id, rows: rows.pop(stream_id, None))
        return view, target

    views = [viewing(berlin), viewing(paris)]
    for view, _ in views:
        await view.catch_up()
    for stream_id in ("meter", "other"):
        await berlin.journal.delete_events(stream_id=stream_id, replicated=True)
    cluster.network.heal()
    await settle()
    for view, target in views:
        await view.catch_up()
        assert target.view == {"meter": ["late", "3"], "other": ["old", "new"] if replays else ["new"]}
    assert not [each for each in caplog.records if each.levelname == "WARNING" and "projection" in each.name]
