"""In a cluster, a program must say which site decides, runs an effect, or alone keeps a stream."""

from datetime import UTC, datetime, timedelta

import pytest

from calliope.domain import Every, InMemory, Once, Projection, Repository, Scheduler, all_stand
from tests.unit.replication.homes.box_office import FOLLOWERS, HALL, Sold, projection
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


@in_virtual_time
async def test_a_replica_id_needs_a_policy_once_the_node_has_a_cluster(cluster):
    await cluster.start("lisbon")
    berlin = await cluster.start("berlin", listens=False)
    ambiguous = Repository(berlin.journal, HALL, Sold, replica_id="berlin")
    await ambiguous.execute("hall", Sold(1))
    berlin.add_peer("lisbon")
    await berlin.sync()
    with pytest.raises(ValueError, match="Pass home= to let one replica decide"):
        await ambiguous.execute("hall", Sold(1))
    with pytest.raises(ValueError, match="Pass home= to let one replica decide"):
        Repository(berlin.journal, HALL, Sold, replica_id="berlin")
    explicit = Repository(berlin.journal, HALL, Sold, replica_id="berlin", conflict_policy=all_stand)
    assert (await explicit.execute("hall", Sold(1))).state == 8


@pytest.mark.parametrize("follower", FOLLOWERS)
@in_virtual_time
async def test_a_follower_with_effects_needs_a_home_only_in_a_cluster(cluster, follower):
    alone, listening = await cluster.start("berlin", listens=False), await cluster.start("lisbon")
    async with follower(alone.journal, []).running():
        pass
    with pytest.raises(ValueError, match="'mails' would run at every replica"):
        await follower(listening.journal, []).run()
    with pytest.raises(ValueError, match="'mails' would run at every replica"):
        async with follower(listening.journal, []).running():
            pytest.fail("the block has begun")


@in_virtual_time
async def test_views_and_single_jobs_need_no_home_but_effects_and_repeating_jobs_do(cluster):
    journal = (await cluster.start("berlin")).journal
    view = Projection("view", journal, InMemory(list))
    view.on(Sold)(lambda record, sales: sales.append(record))
    await view.catch_up()
    with pytest.raises(ValueError, match="home=EVERY_SITE"):
        await projection(journal, []).catch_up()
    scheduler = Scheduler(journal, "office")
    await scheduler.schedule("remind", "remind", Once(datetime.now(UTC)))
    with pytest.raises(ValueError, match="job 'bill' would run at every replica"):
        await scheduler.schedule("bill", "bill", Every(timedelta(hours=1)))
    assert await scheduler.job("bill") is None
