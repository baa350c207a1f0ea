"""Workflows in a cluster: one home runs them, and any site starts, signals and reads them."""

from contextlib import asynccontextmanager

import anyio
import pytest
from hypothesis import strategies

from calliope.domain import EVERY_SITE, WorkflowRun
from calliope.domain.workflows.operating import workflow_records
from replication import Node, Settings
from replication.testing import check_application
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.unit.domain.workflows.shops import (
    Packed,
    Progress,
    billing,
    do,
    effects,
    held,
    order,
    reaches,
    shop_on,
    single,
)

QUICK = Settings(gossip_interval_seconds=0.05)


@pytest.fixture
async def sites(tmp_path, anyio_backend):
    async with MemoryNetwork() as network:

        def node(name, *peers):
            links = {"transport": network.transport(name, address=name), "peers": peers, "settings": QUICK}
            return Node.open(tmp_path / f"{name}.db", replica_id=name, keys=tmp_path / f"{name}.keys", **links)

        async with node("a") as a, node("b", "a") as b:
            await b.sync()
            await a.sync()
            yield network, a, b


async def heal(network, *nodes):
    network.heal()
    for each in nodes:
        await each.sync(timeout=60)


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.slow
class TestTwoSites:
    async def test_a_site_that_is_cut_off_starts_and_signals_and_the_home_runs_each_once(self, sites):
        network, a, b = sites
        home, away = shop_on(a.journal, home="a"), shop_on(b.journal, home="a")
        async with home.running(), away.running():
            network.cut("a", "b")
            for shop in (away, home):
                await shop.start("both", order, "lamp", person="ada")
            await away.signal("both", Packed("grace"), signal_id="once")
            await home.signal("both", Packed("grace"), signal_id="once")
            await away.start("away", single, "pay")
            await home.result("both")
            await heal(network, a, b)

            assert await away.result("both") == await home.result("both") == "charge lamp done, packed by grace"
            assert await away.result("away") == "pay done"
        assert effects == ["charge lamp", "ship lamp", "pay"]

    async def test_a_new_home_continues_the_start_that_counts_and_a_signal_that_the_old_one_never_got(self, sites):
        network, a, b = sites
        network.cut("a", "b")
        await shop_on(b.journal, home="a").start("1", order, "lamp")
        await shop_on(b.journal, home="a").signal("1", Packed("grace"))
        async with (old := shop_on(a.journal, home="a")).running():
            await old.start("1", order, "lamp")
            await reaches(old, "1", "waiting")
        await heal(network, a, b)

        await (new := shop_on(b.journal, home="b")).take_over()
        async with new.running():
            assert await new.result("1") == "charge lamp done, packed by grace"
        assert effects == ["charge lamp", "ship lamp"]

    async def test_all_sites_follow_the_new_home_if_the_old_one_went_on_during_a_partition(self, sites):
        network, a, b = sites
        old, new = shop_on(a.journal, home="a"), shop_on(b.journal, home="b")
        async with old.running():
            await old.start("1", order, "lamp")
            await reaches(old, "1", "waiting")
            await b.sync()
            network.cut("a", "b")
            await old.signal("1", Packed("ada"))
            await old.result("1")
        await new.take_over()
        held.add("ship lamp")
        async with new.running():
            await new.signal("1", Packed("grace"))
            await until(lambda: len(effects) == 3)
            await heal(network, a, b)
            held.clear()

            assert await new.result("1") == await old.result("1") == "charge lamp done, packed by grace"
        kept = [await workflow_records(each.journal, "shop", "1") for each in (a, b)]
        assert sorted(each.id for each in kept[0]) == sorted(each.id for each in kept[1])

    async def test_with_replicas_no_step_begins_before_another_site_holds_the_last_outcome(self, sites, caplog):
        async def two(run: WorkflowRun) -> None:
            await run.step(do, "first")
            await run.step(do, "second")

        network, a, b = sites
        held.add("first")
        async with (shop := shop_on(a.journal, two, home="a", replicas=2)).running():
            await shop.start("1", two)
            await until(lambda: effects)
            network.cut("a", "b")
            held.clear()
            await until(lambda: "QuorumTimeoutError" in caplog.text)
            assert effects == ["first"]
            await heal(network, a, b)
            await shop.result("1")

    async def test_another_site_follows_the_reports_of_a_run_with_limits_and_a_patch(self, sites):
        _, a, b = sites
        home, away = (shop_on(each.journal, billing, home="a", limits={"single": 1}) for each in (a, b))
        async with home.running():
            await away.start("1", billing, ["x", "y"], person="ada")

            assert await away.reports("1", Progress).run_collect() == [Progress(1), Progress(2)]
            assert await away.progress("1", Progress) == Progress(2)

    async def test_a_child_keeps_its_id_against_an_earlier_start_at_a_site_that_was_cut_off(self, sites):
        network, a, b = sites
        network.cut("a", "b")
        await shop_on(b.journal, home="a").start("1 x", single, "of the other site")
        async with (home := shop_on(a.journal, billing, home="a", limits={"single": 1})).running():
            held.add("blocker")
            await home.start("blocker", single, "blocker")
            await home.start("1", billing, ["x"])
            await reaches(home, "1", "waiting")
            await heal(network, b, a)
            held.clear()

            await home.result("1")
        assert effects == ["blocker", "x"]

    async def test_a_start_that_arrives_from_another_site_during_a_step_does_not_repeat_it(self, sites):
        network, a, b = sites
        network.cut("a", "b")
        held.add("pay")
        async with (home := shop_on(a.journal, home="a")).running():
            for each in (shop_on(b.journal, home="a"), home):
                await each.start("1", single, "pay")
            await until(lambda: effects)
            await heal(network, b, a)
            held.clear()

            assert (await home.result("1"), effects) == ("pay done", ["pay"])

    async def test_a_cluster_needs_a_home_and_a_workflow_from_before_it_goes_on(self, sites):
        _, a, b = sites
        with pytest.raises(ValueError, match="home="):
            await shop_on(a.journal).start("1", order, "lamp")
        await shop_on(a.journal, home=EVERY_SITE).start("1", order, "lamp")

        async with (shop := shop_on(a.journal, home="a")).running():
            assert not await shop.start("1", order, "lamp")
            await shop.signal("1", Packed())
            await shop.result("1")
        await b.sync()
        assert await shop_on(b.journal, home="a").all().run_collect() == []


async def pay(number: int) -> int:
    await anyio.sleep(1)
    return number


async def payment(run: WorkflowRun, number: int) -> int:
    return sum(await run.gather(run.step(pay, number), run.step(pay, 1)))


@pytest.mark.soak
def test_check_application_runs_workflows_through_its_faults():
    @asynccontextmanager
    async def opened(node, _folder):
        async with (shop := shop_on(node.journal, payment, home="a")).running():
            yield shop

    async def start(shop, number):
        await shop.start(str(number), payment, number)

    async def all_have_ended(shop, calls):
        results = {int(each.id): await shop.result(each.id) for each in await shop.all().run_collect()}
        assert all(result == number + 1 for number, result in results.items())
        return results

    check_application(opened, {start: {"number": strategies.integers(0, 5)}}, all_have_ended, max_examples=4, seed=1)
