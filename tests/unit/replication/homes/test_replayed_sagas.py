"""A saga that begins again after a move, a lost disk or a restore decides as its earlier home did."""

import asyncio
import gzip
from contextlib import asynccontextmanager
from datetime import timedelta

import anyio
import pytest

from calliope import UntypedEvent
from calliope.domain import EVERY_SITE, ParkedEvents, SetDeadline
from replication import Node
from tests.data.stored.write_saga_order import SAMPLE
from tests.helpers.waiting import until
from tests.simulation.node_stories import copy_of
from tests.unit.replication.homes.box_office import restore
from tests.unit.replication.homes.parcels import KEPT, Collected, Deposited, Texts, Waiting, pickup, react, record
from tests.unit.replication.nodes.operation.clusters import with_virtual_wall_clock

LOSSES = ["move", "disk", "restore", "unnoticed restore"]


@asynccontextmanager
async def losing(cluster, loss: str, texts: Texts, workers: int = 1, **options):
    """Yield Berlin and Lisbon. After the block, let the saga lose its progress and run again for a long time."""
    await cluster.form(["lisbon", "berlin"])
    await cluster.stop("berlin")
    backup = copy_of(cluster.stores["berlin"])
    yield await cluster.start("berlin", "lisbon"), cluster.nodes["lisbon"]
    await cluster.nodes["berlin"].wait_until_held("all", timeout=60)
    await cluster.stop("berlin")
    if loss == "restore":
        await restore(cluster, "berlin", backup)
    elif loss == "unnoticed restore":
        cluster.stores["berlin"] = backup
    elif loss == "disk":
        del cluster.stores["berlin"]
    node = cluster.nodes["lisbon"] if loss == "move" else await cluster.start("berlin", "lisbon")
    await asyncio.sleep(20)
    sagas = [pickup(node.journal, texts, **{"home": node.replica_id} | options) for _ in range(workers)]
    if loss in ("move", "disk"):
        await sagas[0].take_over()
    async with anyio.create_task_group() as tasks:
        for saga in sagas:
            tasks.start_soon(saga.run)
        await asyncio.sleep(3 * KEPT)
        tasks.cancel_scope.cancel()


async def exceptions_in(node) -> int:
    stream_id = "calliope:home:marks:order:pickup"
    stream = node.journal.replicated_event_stream(stream_id, UntypedEvent, replica_id=node.replica_id)
    return len(await stream.query().run_collect())


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 3])
@pytest.mark.parametrize("loss", LOSSES)
@with_virtual_wall_clock
async def test_each_deadline_keeps_its_place_among_the_events(cluster, loss, workers, caplog):
    texts, parcels = Texts(), ["early", "reminded", "late", "never"]
    async with losing(cluster, loss, texts, workers) as (berlin, lisbon), pickup(berlin.journal, texts).running():
        await record(lisbon, *map(Deposited, parcels))
        for parcel in parcels[:3]:
            await asyncio.sleep(KEPT / 2 if parcel == "early" else KEPT)
            await record(lisbon, Collected(parcel))
        assert await exceptions_in(berlin) == 0

    assert list(map(texts.of, parcels)) == [["thank"], ["remind", "thank"], ["remind", "return"], ["remind", "return"]]
    assert "process 'pickup'" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("loss", LOSSES)
@with_virtual_wall_clock
async def test_an_event_that_came_too_late_for_a_cut_off_home_is_too_late_again(cluster, loss):
    texts = Texts()
    async with losing(cluster, loss, texts) as (berlin, lisbon), pickup(berlin.journal, texts).running():
        await record(lisbon, Deposited("parcel"))
        cluster.network.cut("berlin", "lisbon")
        await record(lisbon, Collected("parcel"))
        await asyncio.sleep(2 * KEPT + 10)
        cluster.network.heal()
        await asyncio.sleep(30)

    assert texts.of("parcel") == ["remind", "return"]


@pytest.mark.slow
@pytest.mark.parametrize("loss", LOSSES)
@with_virtual_wall_clock
async def test_a_saga_that_lags_takes_a_late_event_and_so_does_its_replay(cluster, loss):
    texts = Texts()
    async with losing(cluster, loss, texts) as (berlin, lisbon):
        async with pickup(berlin.journal, texts).running():
            await record(lisbon, Deposited("late"), Deposited("reminded late"))
        await asyncio.sleep(3 * KEPT)
        await record(lisbon, Collected("late"))
        async with pickup(berlin.journal, texts).running():
            await asyncio.sleep(KEPT / 2)  # the second deadline counts from the late reminder
            await record(lisbon, Collected("reminded late"))
        assert (texts.of("late"), texts.of("reminded late")) == (["thank"], ["remind", "thank"])

    assert (texts.of("late"), texts.of("reminded late")) == (["thank"], ["remind", "thank"])


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_saga_that_lags_after_its_replay_takes_a_late_event(cluster):
    texts = Texts()
    async with losing(cluster, "move", texts) as (berlin, lisbon), pickup(berlin.journal, texts).running():
        await record(lisbon, Deposited("old"))
    await record(lisbon, Deposited("new"))
    await asyncio.sleep(3 * KEPT)
    await record(lisbon, Collected("new"))
    async with pickup(lisbon.journal, texts, "lisbon").running():
        await asyncio.sleep(5)

    assert (texts.of("old"), texts.of("new")) == (["remind", "return"], ["thank"])


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_restored_saga_of_every_site_orders_by_timestamps_and_reports_nothing(cluster):
    texts = Texts()
    async with (
        losing(cluster, "restore", texts, home=EVERY_SITE) as (berlin, lisbon),
        pickup(berlin.journal, texts, EVERY_SITE).running(),
    ):
        await record(lisbon, Deposited("parcel"))
        await asyncio.sleep(2 * KEPT + 10)
        await record(lisbon, Collected("parcel"))

    assert (texts.of("parcel"), await exceptions_in(lisbon)) == (["remind", "return"], 0)


@pytest.mark.slow
@with_virtual_wall_clock
async def test_an_event_waits_behind_a_replayed_deadline_that_fails(cluster):
    def failing(state, event):
        return 1 / 0 if isinstance(event, Waiting) else react(state, event)

    texts = Texts()
    async with (
        losing(cluster, "move", texts, react=failing) as (berlin, lisbon),
        pickup(berlin.journal, texts).running(),
    ):
        await record(lisbon, Deposited("parcel"))
        await asyncio.sleep(2 * KEPT + 10)
        await record(lisbon, Collected("parcel"))
    (parked,) = await ParkedEvents(lisbon.journal).all()
    await ParkedEvents(lisbon.journal).retry(parked)
    async with pickup(lisbon.journal, texts, "lisbon").running():
        await asyncio.sleep(5)

    assert (texts.of("parcel"), await ParkedEvents(lisbon.journal).all()) == (["remind", "return"], [])


@pytest.mark.slow
@with_virtual_wall_clock
async def test_a_deadline_that_sets_itself_again_without_a_delay_lets_events_pass(cluster):
    def impatient(state, event):
        if isinstance(event, Collected):
            return react(state, event)
        return SetDeadline("again", Waiting(event.parcel), after=timedelta(0))

    texts = Texts()
    async with losing(cluster, "move", texts, react=impatient) as (_, lisbon):
        await record(lisbon, Deposited("parcel"))
        await record(lisbon, Collected("parcel"))

    assert texts.of("parcel") == ["thank"]


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_stored_sample_keeps_its_order(tmp_path):
    (path := tmp_path / "lisbon.db").write_bytes(gzip.decompress(SAMPLE.read_bytes()))
    async with Node.open(path, replica_id="lisbon") as lisbon:
        await lisbon.remove("berlin")  # a copied journal would wait for it
        await (saga := pickup(lisbon.journal, texts := Texts(), "lisbon")).take_over()
        async with saga.running():
            await until(lambda: texts.of("in spite of its time") and len(texts.of("too late")) > 1)

    assert (texts.of("in spite of its time"), texts.of("too late")) == (["thank"], ["remind", "return"])
