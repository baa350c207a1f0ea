"""Sagas, receptors, projections and jobs run at their home, and never begin again elsewhere by themselves."""

from datetime import UTC, datetime, timedelta

import anyio
import pytest

from calliope import Journal, UntypedEvent
from calliope.domain import EVERY_SITE, Every, HomeError, Once, Scheduler
from tests.unit.replication.homes.box_office import FOLLOWERS, Sold, projection, sell, settle
from tests.unit.replication.nodes.operation.clusters import in_virtual_time

each_follower = pytest.mark.parametrize("follower", FOLLOWERS)

HOURLY = Every(timedelta(hours=1))


@each_follower
@pytest.mark.parametrize(("home", "counts"), [("berlin", [1, 0]), (EVERY_SITE, [1, 1])], ids=["one", "every"])
@in_virtual_time
async def test_a_follower_runs_where_its_home_says(cluster, follower, home, counts, caplog):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    mails = [], []
    async with (
        follower(berlin.journal, mails[0], home=home).running(),
        follower(lisbon.journal, mails[1], home=home).running(),
    ):
        await sell(lisbon, "sale")
        await settle()
        assert await lisbon.why_not_ready() == ""
    assert [*map(len, mails)] == counts
    assert [record.message for record in caplog.records if record.levelname == "WARNING"] == []


@pytest.mark.slow
@each_follower
@in_virtual_time
async def test_a_follower_moves_only_with_take_over_which_ends_the_old_run(cluster, follower):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    mails = []
    moved = follower(lisbon.journal, mails, home="lisbon")
    with pytest.raises(HomeError, match="another journal, of replica 'lisbon'"):  # noqa: PT012 - the run ends it
        async with follower(berlin.journal, mails, home="berlin").running():
            await sell(berlin, "sale")
            await settle()
            with pytest.raises(HomeError, match="another journal, of replica 'berlin'"):
                await moved.run()
            await follower(lisbon.journal, mails, home="berlin").take_over(resume=False)  # ignored away from the home
            await settle()
            await moved.take_over(resume=False)
            await settle()
    assert mails == ["sale"]
    async with moved.running():
        await settle()
    assert mails == ["sale", "sale"]


@pytest.mark.slow
@each_follower
@pytest.mark.parametrize("peers", [(), ("lisbon",)], ids=["listens", "dials"])
@in_virtual_time
async def test_a_home_on_a_new_disk_repeats_no_effect(cluster, follower, peers):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    mails = []
    await sell(lisbon, "sale")
    async with follower(berlin.journal, mails, home="berlin").running():
        await settle()
    await cluster.stop("berlin", "lisbon")
    del cluster.stores["berlin"]
    berlin = await cluster.start("berlin", *peers)
    with pytest.raises(HomeError, match="take_over"):  # noqa: PT012 - the run ends the block
        async with follower(berlin.journal, mails, home="berlin").running():
            await settle()
            await cluster.start("lisbon", "berlin")
            await settle()
    assert mails == ["sale"]


@each_follower
@in_virtual_time
async def test_now_is_the_start_of_a_follower_that_waits_for_its_first_peer(cluster, follower):
    berlin, mails = await cluster.start("berlin", "lisbon"), []
    stream = berlin.journal.replicated_event_stream("sale", Sold, replica_id="berlin", follows="journal")
    await stream.persist(Sold(1))
    async with follower(berlin.journal, mails, home="berlin", after="now").running():
        await stream.persist(Sold(1))
        await settle()
        assert mails == []
        await cluster.start("lisbon")
        await settle()
    assert mails == ["sale"]


@in_virtual_time
async def test_a_projection_away_from_its_home_stops_and_names_the_home(cluster):
    _, lisbon = await cluster.form(["berlin", "lisbon"])
    await sell(lisbon, "sale")
    idle = projection(lisbon.journal, mails := [], home="berlin")
    await idle.catch_up()
    with anyio.fail_after(60):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(idle.run)
            await settle()
            await idle.stop()
    with pytest.raises(HomeError, match="runs only at its home 'berlin'"):
        await idle.wait_for(1)
    assert mails == []


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["projection 'mails'", "job 'bill'"])
@in_virtual_time
async def test_a_home_that_is_no_member_is_reported_until_it_joins(cluster, kind, caplog):
    berlin, _ = await cluster.form(["berlin", "lisbon"])
    worker = projection(berlin.journal, [], home="oslo")
    if kind.startswith("job"):
        worker = Scheduler(berlin.journal, "office")
        await worker.schedule("bill", "bill", HOURLY, home="oslo")
    report = f"{kind} runs nowhere: its home 'oslo' is no member"
    async with worker.running():
        await settle()
        assert report in await berlin.why_not_ready()
        assert caplog.text.count(report) == 1
        await cluster.start("oslo", "lisbon")
        await settle()
        assert await berlin.why_not_ready() == ""


@in_virtual_time
async def test_claims_stay_out_of_queries_across_streams(cluster):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await projection(berlin.journal, [], home="berlin").catch_up()
    await lisbon.sync()
    assert await lisbon.journal.records(event_type=Sold).run_collect() == []
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(sell, berlin, "sale")
        assert (await lisbon.journal.live_records(event_type=Sold).run_first()).stream_id == "sale"
    await projection(berlin.journal, [], home="berlin").take_over(resume=False)
    await lisbon.sync()
    for query in (lisbon.journal.records, lisbon.journal.newest_records):
        for options in ({}, {"event_type": Sold}):
            assert [record.stream_id async for record in query(**options)] == ["sale"]
    assert len(await lisbon.journal.records(event_type=UntypedEvent).run_collect()) == 4  # with one mark


@in_virtual_time
async def test_a_repeating_job_leaves_a_site_that_is_no_longer_its_home(cluster):
    berlin, _ = await cluster.form(["berlin", "lisbon"])
    scheduler = Scheduler(berlin.journal, "office")
    await scheduler.schedule("bill", "bill", HOURLY, home="berlin")
    assert (await scheduler.job("bill")).next_run is not None
    await scheduler.schedule("bill", "bill", HOURLY, home="lisbon")
    assert (await scheduler.job("bill")).next_run is None
    with pytest.raises(HomeError, match="schedule job 'remind' at its home 'lisbon'"):
        await scheduler.schedule("remind", "remind", Once(datetime.now(UTC)), home="lisbon")


@pytest.mark.anyio
async def test_a_journal_in_memory_without_a_node_runs_every_follower():
    async with Journal.open("memory://") as journal:
        await journal.event_stream("sale", Sold).persist(Sold(1))
        await projection(journal, mails := [], home="berlin").catch_up()
    assert mails == ["sale"]
