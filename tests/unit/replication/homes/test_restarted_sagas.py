"""After a start of its node, a saga hears the other sites before it takes a deadline for missed."""

import asyncio
from datetime import UTC, datetime

import anyio
import pytest

from calliope import Journal
from calliope.domain import SetDeadline
from calliope.streams.site import FRESH_SECONDS, RECONNECTING_SECONDS
from replication import Node
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.unit.replication.homes.parcels import KEPT, Collected, Deposited, Overdue, Texts, pickup, react, record
from tests.unit.replication.nodes.operation.clusters import with_virtual_wall_clock


async def be_down_past_the_deadline(cluster, *others: str) -> Texts:
    """Stop Berlin with two parcels. The last of the other sites then records that one was collected in time."""
    berlin, *_, last = await cluster.form(["berlin", *others])
    async with pickup(berlin.journal, texts := Texts()).running():
        await record(berlin, Deposited("collected"), Deposited("forgotten"))
    await cluster.stop("berlin", *others[:-1])
    await record(last, Collected("collected"))
    await cluster.stop(others[-1])
    await asyncio.sleep(KEPT + 10)
    return texts


@pytest.mark.slow
@pytest.mark.parametrize("others", [["lisbon"], ["lisbon", "oslo"]], ids=["two", "three"])
@with_virtual_wall_clock
async def test_deadlines_wait_until_each_member_was_heard_and_no_longer(cluster, others):
    texts = await be_down_past_the_deadline(cluster, *others)
    berlin = await cluster.start("berlin")
    async with pickup(berlin.journal, texts).running():
        for name in others:
            await asyncio.sleep(3)
            assert texts.of("forgotten") == []
            await cluster.start(name, "berlin")
        await asyncio.sleep(2)

    assert (texts.of("collected"), texts.of("forgotten")) == (["thank"], ["remind"])


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_home_that_stays_alone_goes_on_and_delays_only_its_deadlines(cluster):
    texts = await be_down_past_the_deadline(cluster, "lisbon")
    berlin = await cluster.start("berlin")
    async with pickup(berlin.journal, texts).running():
        await record(berlin, Deposited("new"), Collected("new"))
        assert (texts.of("new"), texts.of("forgotten")) == (["thank"], [])
        await asyncio.sleep(RECONNECTING_SECONDS)

    assert texts.of("forgotten") == ["remind"]


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_worker_that_outlives_a_restart_of_its_node_waits_too(tmp_path):
    def site(name, *peers):
        transport = network.transport(name, address=name)
        return Node.open(tmp_path / f"{name}.db", replica_id=name, transport=transport, peers=peers)

    def reacting(state, event):
        """A new first deadline makes the saga look at its wall clock."""
        return (
            SetDeadline("look", Overdue("look"), at=datetime.now(UTC))
            if event == Deposited("look")
            else react(state, event)
        )

    async def has_deadlines():
        return all([(await saga.status(parcel)).deadlines for parcel in ("collected", "forgotten")])

    texts, ahead_seconds = Texts(), 0
    with anyio.fail_after(60):
        async with MemoryNetwork() as network, site("lisbon") as lisbon:
            async with site("berlin", "lisbon") as berlin:
                await berlin.sync()
                await record(berlin, Deposited("collected"), Deposited("forgotten"))
            async with Journal.open(tmp_path / "berlin.db") as journal:
                saga = pickup(
                    journal, texts, react=reacting, wall_clock=lambda: journal.now() + ahead_seconds * 1_000_000
                )
                async with saga.running():
                    await until(has_deadlines)
                    await record(lisbon, Collected("collected"))
                    network.cut("berlin", "lisbon")
                    async with site("berlin", "lisbon") as berlin:
                        await asyncio.sleep(FRESH_SECONDS)
                        ahead_seconds = KEPT + 10
                        await record(berlin, Deposited("look"))
                        network.heal()
                        await until(lambda: texts.of("forgotten") and texts.of("collected"))

    assert (texts.of("collected"), texts.of("forgotten")[:1]) == (["thank"], ["remind"])
