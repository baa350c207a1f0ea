"""Code that accepts `UnknownEvent` trusts no view or snapshot in which other code may have left one out."""

import json
from contextlib import AsyncExitStack

import pytest

from calliope import UnknownEvent, UntypedEvent
from calliope.domain import InMemory, Projection, Repository
from calliope.domain.projections import upkeep
from calliope.domain.projections.lineage import Lineage
from calliope.domain.sql_view import SqlView
from calliope.retention.snapshots.stream import snapshots_id
from tests.helpers.waiting import until
from tests.unit.domain.unknown_events import (
    LOCKED,
    NOTES,
    OLD,
    SAMPLE,
    WITH_SNAPSHOTS,
    Locked,
    Noted,
    listing,
    snapshot_count,
    two,
    write,
)

__all__ = ["two"]

pytestmark = pytest.mark.anyio


@pytest.mark.slow
@pytest.mark.parametrize(("classes", "shown"), [((UnknownEvent,), LOCKED), ((UnknownEvent, Locked), Locked())])
async def test_a_view_is_rebuilt_once_after_code_without_unknown_events_has_written_to_it(two, classes, shown):
    journal, target = two[0], InMemory(dict)
    await write(journal, Noted(1))
    await listing(journal, target, Noted, UnknownEvent).catch_up()
    await write(journal, Locked(), Noted(2))
    await listing(journal, target, Noted).catch_up()
    await listing(journal, target, Noted, *classes).catch_up()
    view = target.view
    assert view == {"x": [Noted(1), shown, Noted(2)]}
    await listing(journal, target, Noted, *classes).catch_up()
    assert target.view is view


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("waits", [True, False])
@pytest.mark.parametrize("older", [(Noted,), (Noted, UnknownEvent)])
async def test_a_running_worker_takes_back_a_view_that_older_code_has_rebuilt(
    two, tmp_path, older, waits, caplog, monkeypatch
):
    monkeypatch.setattr(upkeep, "OTHER_CODE_SECONDS", 600 if waits else 0.01)
    journal = two[0]
    await write(journal, Noted(1), Locked(), Noted(2))
    await write(journal, UntypedEvent("OfTheNextRelease", {}))
    async with AsyncExitStack() as stack:

        async def worker(*classes):
            view = SqlView(tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS seen (class TEXT)")
            projection = Projection("seen", journal, await stack.enter_async_context(view))
            for each in classes:
                projection.on(each)(
                    lambda record, rows: rows.write("INSERT INTO seen VALUES (:it)", it=type(record.data).__name__)
                )
            return projection

        async def is_whole():
            rows = await new.target.fetch("SELECT class FROM seen ORDER BY rowid")
            return [name for (name,) in rows] == ["Noted", "Locked", "Noted", "UnknownEvent"]

        new, old = await worker(Noted, Locked, UnknownEvent), await worker(*older)
        async with new.running():
            await new.wait_for(await journal.head(), timeout=60)
            await old.rebuild()
            if waits:
                await new.wait_for(await journal.head(), timeout=60)
                assert await is_whole()
            await until(is_whole, seconds=20)  # nothing may wait for the view
    assert "Raise the version of the newer projection" in caplog.text


@pytest.mark.slow
async def test_a_snapshot_without_types_hides_no_unknown_event_nor_does_one_that_builds_on_it(two):
    journal, snapshot = two[0], json.loads(SAMPLE.read_text())["snapshot"]
    del snapshot["types"]
    await write(journal, UntypedEvent("Locked", {}), UntypedEvent("Noted", {"number": 1}))
    await write(journal, UntypedEvent("calliope.aggregate.snapshot", snapshot), stream_id=snapshots_id("x"))
    strict = Repository(journal, NOTES, Noted | Locked, replica_id="strict", **WITH_SNAPSHOTS)
    for number in range(6):
        old = Repository(journal, NOTES, OLD, replica_id="old", **WITH_SNAPSHOTS)
        assert (await old.load("x")).state[0] == repr(LOCKED)
        assert (await strict.execute("x", Noted(number))).state[0] == "from the snapshot"
    assert await snapshot_count(journal) > 1


async def test_the_stored_lineage_opens():
    text = json.loads(SAMPLE.with_name("unknown-events-noticed-1.json").read_text())["lineage"]
    lineage = Lineage.parse(text)
    assert (lineage.notices_unknown, lineage.cannot_be_ordered, lineage.erasures, str(lineage)) == (
        True,
        True,
        10,
        text,
    )
