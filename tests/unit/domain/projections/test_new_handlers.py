"""A view that has passed over events of a type is rebuilt when that type gets a handler, or its run is refused."""

import json
import logging
import sqlite3
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from calliope import event
from calliope.domain import (
    AtLeastOnce,
    Decider,
    InMemory,
    JournalOffsets,
    Projection,
    ProjectionError,
    ProjectionTimeoutError,
    Repository,
    SqlView,
)
from calliope.domain.projections.rebuilds.rebuild import REST_SECONDS
from calliope.testing import ManualClock
from tests.helpers.waiting import until

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SAMPLE = json.loads((Path(__file__).parents[3] / "data" / "stored" / "handled-types-1.json").read_text())
"""A list that has `Sold`, and `Refunded` up to position 1."""

TABLE = "CREATE TABLE IF NOT EXISTS moves (seats INTEGER)"


@event("handlers-sold")
@dataclass
class Sold:
    seats: int


@event("handlers-refunded")
@dataclass
class Refunded:
    seats: int


class OwnTarget:
    """A target of a user, which can be rebuilt."""

    def __init__(self):
        self.inner = InMemory(list)
        self.offset, self.transaction = self.inner.offset, self.inner.transaction

    @asynccontextmanager
    async def rebuilding(self, name):
        yield type(self)()

    async def switch(self, name, rebuilt):
        return await self.inner.switch(name, rebuilt.inner)


class OwnTargetWithLineage(OwnTarget):
    async def lineage(self, name):
        saved = await self.inner.lineage(name)
        assert "handled" not in (saved or ""), "a worker of an earlier release could not read it"
        return saved


class Office:
    """One view, and the projections of several releases."""

    def __init__(self, journal, target):
        self.journal, self.target, self.calls = journal, target, []

    async def persist(self, *events, stream_id="show"):
        return (await self.journal.event_stream(stream_id, Sold | Refunded).persist(events)).position

    def release(self, *classes, from_now=False, **settings):
        projection = Projection("seats", self.journal, self.target, **settings)
        for each in classes:
            projection.on(each, from_now=from_now and each is Refunded)(self.handle)
        return projection

    def handle(self, record, view):
        self.calls.append(seats := record.data.seats)
        if isinstance(view, list):
            view.append(seats)
        else:
            view.write("INSERT INTO moves VALUES (:seats)", seats=seats)

    async def rows(self):
        if isinstance(self.target, SqlView):
            return [seats for (seats,) in await self.target.fetch("SELECT seats FROM moves")]
        return getattr(self.target, "inner", self.target).view

    async def pass_over_a_refund(self, **settings):
        await self.persist(Sold(5), Refunded(-2), Sold(1))
        await self.release(Sold, **settings).catch_up()


@pytest.fixture(params=["sql", "memory", "own", "own with lineage"])
async def office(request, memory_journal, tmp_path):
    async with AsyncExitStack() as stack:
        targets = {"memory": InMemory(list), "own": OwnTarget(), "own with lineage": OwnTargetWithLineage()}
        target = targets.get(request.param) or await stack.enter_async_context(SqlView(tmp_path / "views.db", TABLE))
        yield Office(memory_journal, target)


@pytest.fixture
def mailer(memory_journal):
    return Office(memory_journal, AtLeastOnce([], JournalOffsets(memory_journal)))


async def test_a_new_handler_gets_the_earlier_events_by_one_rebuild(office, caplog):
    await office.pass_over_a_refund()
    for _ in range(2):
        await office.release(Sold, Refunded).catch_up()
    assert (await office.rows(), office.calls) == ([5, -2, 1], [5, 1, 5, -2, 1])
    assert not [each for each in caplog.records if each.levelno >= logging.WARNING]


async def test_a_handler_may_be_added_to_a_projection_that_has_run(office):
    await office.persist(Sold(5), Refunded(-2))
    await (projection := office.release(Sold)).catch_up()
    projection.on(Refunded)(office.handle)
    await projection.catch_up()
    assert await office.rows() == [5, -2]


async def test_a_class_that_only_a_repository_has_named_counts_as_passed_over(office):
    shows = Repository(office.journal, Decider(0, lambda *_: None, lambda *_: 0), Sold | Refunded)
    await office.pass_over_a_refund(accepted_by=shows)
    await office.release(Sold, Refunded, accepted_by=shows).catch_up()
    assert await office.rows() == [5, -2, 1]


async def test_releases_share_a_view_without_a_rebuild_while_none_passes_over_an_event(office):
    old, new = office.release(Sold, prefix="show"), office.release(Sold, Refunded, prefix="show")
    for worker, happened in [(old, Sold(1)), (new, Refunded(2)), (old, Sold(3)), (new, Refunded(4)), (old, Sold(5))]:
        await office.persist(Refunded(99), stream_id="of-another-projection")
        await office.persist(happened)
        await worker.catch_up()
    assert office.calls == [1, 2, 3, 4, 5]


async def test_a_handler_that_returns_after_a_rollback_gets_what_it_has_missed(office):
    await office.persist(Refunded(-1))
    await office.release(Sold, Refunded).catch_up()
    await office.pass_over_a_refund()
    await office.release(Sold, Refunded).catch_up()
    assert await office.rows() == [-1, 5, -2, 1]


async def test_after_a_removal_only_the_user_may_ask_for_the_rebuild(office):
    await office.persist(Sold(9), stream_id="past")
    await office.pass_over_a_refund()
    await office.journal.delete_stream("past")
    new = office.release(Sold, Refunded)
    with pytest.raises(ProjectionError, match=r"handlers-refunded.*from_now=True.*call rebuild\(\)"):
        await new.catch_up()
    assert await office.rows() == [9, 5, 1]
    await new.rebuild()
    await new.catch_up()
    assert await office.rows() == [5, -2, 1]


async def test_from_now_accepts_the_gap_until_a_rebuild(office):
    await office.pass_over_a_refund()
    await office.release(Sold, Refunded, from_now=True).catch_up()
    await office.persist(Refunded(-1))
    await office.release(Sold, Refunded).catch_up()
    assert await office.rows() == [5, 1, -1]
    await office.release(Sold, Refunded, from_now=True).rebuild()
    assert await office.rows() == [5, -2, 1, -1]


@pytest.mark.parametrize("partitions", [1, 2])
async def test_a_mailer_is_refused_until_it_says_from_now(mailer, partitions):
    await mailer.pass_over_a_refund(partitions=partitions)
    await mailer.persist(Refunded(-1))
    with pytest.raises(ProjectionError, match=r"handlers-refunded.*from_now=True.*a new name"):
        await mailer.release(Sold, Refunded, partitions=partitions).catch_up()
    await mailer.release(Sold, Refunded, from_now=True, partitions=partitions).catch_up()
    assert mailer.calls == [5, 1, -1]


async def test_a_mailer_that_began_now_just_continues(mailer):
    await mailer.release(Sold, after="now").catch_up()
    await mailer.pass_over_a_refund(after="now")
    await mailer.persist(Refunded(-1))
    await mailer.release(Sold, Refunded, after="now").catch_up()
    assert mailer.calls == [5, 1, -1]


async def test_the_list_follows_a_change_of_the_partitions(mailer):
    await mailer.pass_over_a_refund()
    await mailer.release(Sold, partitions=2).repartition()
    with pytest.raises(ProjectionError, match="from_now=True"):
        await mailer.release(Sold, Refunded, partitions=2).catch_up()


async def test_wait_for_does_not_accept_a_view_that_lacks_events_of_its_handlers(office):
    await office.pass_over_a_refund()
    with pytest.raises(ProjectionTimeoutError):
        await office.release(Sold, Refunded).wait_for(3, timeout=0.05)


@pytest.mark.slow
async def test_a_running_worker_rests_between_rebuilds_and_warns_once(office, caplog):
    clock = ManualClock()
    old, new = office.release(Sold), office.release(Sold, Refunded, clock=clock)
    await office.persist(Sold(5))
    async with new.running():
        await new.wait_for(1)
        for refunds in (1, 2):
            async with new._runs[0].parts.view.lane:  # so the old worker is faster
                position = await office.persist(Refunded(-1))
                await old.catch_up()
            if refunds == 2:
                with pytest.raises(ProjectionTimeoutError):
                    await new.wait_for(position, timeout=0.1)
                assert await office.rows() == [5, -1]

            async def is_repaired(refunds=refunds):
                await clock.advance(REST_SECONDS[0] * (refunds - 1))
                return await office.rows() == [5] + [-1] * refunds

            await until(is_repaired)
    assert caplog.text.count("Raise the version of the newer projection") == 1


@pytest.mark.slow
@pytest.mark.parametrize(("word", "rows"), [(SAMPLE["word"], [5, -2, 1]), ("", [5, 1])])
async def test_the_stored_list_of_a_view_opens_and_a_view_without_one_is_trusted(memory_journal, tmp_path, word, rows):
    async with SqlView(tmp_path / "views.db", TABLE) as view:
        await Office(memory_journal, view).pass_over_a_refund()
    with closing(sqlite3.connect(tmp_path / "views.db")) as connection, connection:
        (shapes,) = connection.execute("SELECT shapes FROM calliope_projection").fetchone()
        connection.execute("UPDATE calliope_projection SET shapes = ?", [f"{shapes.split()[0]} {word}"])
    async with SqlView(tmp_path / "views.db", TABLE) as view:
        office = Office(memory_journal, view)
        await office.release(Sold, Refunded).catch_up()
        assert await office.rows() == rows


async def test_the_stored_note_opens(mailer):
    await mailer.persist(Refunded(-1), Sold(5))
    await mailer.release(Sold).catch_up()
    await mailer.journal.snapshots.save_snapshot("calliope:handled:seats", SAMPLE["note"], sequence_number=1)
    await mailer.release(Sold, Refunded).catch_up()
    await mailer.persist(Refunded(-2))
    await mailer.release(Sold, Refunded).catch_up()
    await mailer.journal.snapshots.save_snapshot("calliope:handled:seats", SAMPLE["note"], sequence_number=1)
    with pytest.raises(ProjectionError, match="handlers-refunded"):
        await mailer.release(Sold, Refunded).catch_up()
