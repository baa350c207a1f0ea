"""With `after="now"`, a follower at a new site leaves out the history that the site receives after its start."""

from contextlib import nullcontext
from functools import partial

import anyio
import pytest

from calliope.domain import EVERY_SITE, HomeError
from tests.unit.replication.homes.box_office import FOLLOWERS, projection, receptor, run_a_while, sell, settle
from tests.unit.replication.nodes.operation.clusters import in_virtual_time

each_follower = pytest.mark.parametrize("follower", FOLLOWERS)


async def berlin_with_history(cluster):
    berlin = await cluster.start("berlin")
    for number in range(3):
        await sell(berlin, f"old {number}")
    cluster.network.cut("berlin", "lisbon")
    return berlin


@pytest.mark.slow
@each_follower
@pytest.mark.parametrize("home", ["lisbon", EVERY_SITE])
@pytest.mark.parametrize("dials", [True, False], ids=["dials", "listens"])
@in_virtual_time
async def test_only_the_events_since_the_start_are_handled(cluster, follower, home, dials):
    berlin, mails = await berlin_with_history(cluster), []
    lisbon = await cluster.start("lisbon", *["berlin"] * dials)
    berlin.add_peer("lisbon")
    await run_a_while(follower(lisbon.journal, mails, home=home, after="now"))
    await sell(berlin, "sale")  # it arrives together with the history
    async with follower(lisbon.journal, mails, home=home, after="now").running():
        cluster.network.heal()
        await anyio.sleep(100)
    assert mails == ["sale"]


@pytest.mark.slow
@each_follower
@pytest.mark.parametrize("home", ["lisbon", EVERY_SITE])
@pytest.mark.parametrize("dials", [True, False], ids=["dials", "listens"])
@pytest.mark.parametrize("keeps_running", [True, False], ids=["running", "stopped"])
@in_virtual_time
async def test_a_slow_clock_costs_no_event_once_the_site_has_caught_up(
    cluster, follower, home, dials, keeps_running, monkeypatch
):
    berlin, mails = await berlin_with_history(cluster), []
    lisbon = await cluster.start("lisbon", *["berlin"] * dials)
    berlin.add_peer("lisbon")
    start = partial(follower, lisbon.journal, mails, home=home, after="now")
    await run_a_while(start())
    async with start().running() if keeps_running else nullcontext():
        cluster.network.heal()
        await anyio.sleep(100)
        monkeypatch.setattr(berlin.journal, "_clock", lambda: 1)
        await sell(berlin, "sale")
        await settle()
    await run_a_while(start())
    assert mails == ["sale"]


@pytest.mark.slow
@each_follower
@in_virtual_time
async def test_a_site_that_is_only_cut_off_handles_all_that_arrives(cluster, follower):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await settle()
    cluster.network.cut("berlin", "lisbon")
    await sell(berlin, "sale")
    async with follower(lisbon.journal, mails := [], home="lisbon", after="now").running():
        cluster.network.heal()
        await anyio.sleep(100)
    assert mails == ["sale"]


@pytest.mark.slow
@pytest.mark.parametrize("follower", [projection, receptor])
@in_virtual_time
async def test_the_history_stays_left_out_if_that_site_is_lost_at_once(cluster, follower):
    berlin, mails = await berlin_with_history(cluster), []
    lisbon = await cluster.start("lisbon", "berlin")
    async with follower(lisbon.journal, mails, home="lisbon", after="now").running():
        cluster.network.heal()
        await anyio.sleep(100)
        cluster.network.cut("berlin", "lisbon")
    await sell(berlin, "sale")
    await (moved := follower(berlin.journal, mails, home="berlin", after="now")).take_over()
    await run_a_while(moved)
    assert mails == ["sale"]


@pytest.mark.slow
@pytest.mark.parametrize("follower", [projection, receptor])
@pytest.mark.parametrize("dials", [True, False], ids=["dials", "listens"])
@in_virtual_time
async def test_a_refused_start_on_a_new_disk_loses_no_open_work(cluster, follower, dials):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await run_a_while(follower(lisbon.journal, mails := [], home="lisbon", after="now"))
    await cluster.stop("lisbon")
    await sell(berlin, "open")
    cluster.stores["lisbon"] = None
    cluster.network.cut("berlin", "lisbon")
    lisbon = await cluster.start("lisbon", *["berlin"] * dials)
    with pytest.raises(HomeError):  # noqa: PT012 - the run ends the block
        async with follower(lisbon.journal, mails, home="lisbon", after="now").running():
            await settle()
            cluster.network.heal()
            await anyio.sleep(200)
    await settle()
    await (replaced := follower(lisbon.journal, mails, home="lisbon", after="now")).take_over()
    await run_a_while(replaced)
    assert mails == ["open"]
