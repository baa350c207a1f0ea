"""The skip of an event that is first parked while a rebuild runs holds in the rebuilt view."""

import anyio
import pytest

from calliope.domain import ParkedEvents, Projection, ProjectionParkedError, SqlView
from tests.unit.domain.skipping import Letter, parked_in, write

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

TABLE = "CREATE TABLE IF NOT EXISTS letter (name TEXT)"


@pytest.mark.slow
@pytest.mark.parametrize("call", ["catch_up", "rebuild"])
@pytest.mark.parametrize("has_passed", [False, True])
async def test_a_skip_of_an_event_that_the_old_worker_parks_holds(memory_journal, tmp_path, call, has_passed):
    journal, path, handled = memory_journal, tmp_path / "view.db", []
    waiting, gate = anyio.Event(), anyio.Event()
    async with SqlView(path, TABLE) as old_view, SqlView(path, TABLE) as view:
        old, new = Projection("letters", journal, old_view, attempts=1), Projection("letters", journal, view, version=2)

        @old.on(Letter)
        def refuse(record, rows) -> None:
            if record.data.name == "bad":
                raise ValueError("no such address")

        @new.on(Letter)
        async def add(record, rows) -> None:
            handled.append(name := record.data.name)
            if name == ("after" if has_passed else "before"):
                waiting.set()
                await gate.wait()
            rows.write(t"INSERT INTO letter VALUES ({name})")

        await write(journal, "before")
        await old.catch_up()
        if has_passed:
            await write(journal, "bad", "after")
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(getattr(new, call))
            await waiting.wait()
            if not has_passed:
                await write(journal, "bad", "after")
            with pytest.raises(ProjectionParkedError):
                await old.catch_up()
            await ParkedEvents(journal).skip(await parked_in(journal))
            gate.set()
        assert [row.name for row in await view.fetch("SELECT name FROM letter")] == ["before", "after"]
    assert handled.count("before") == (2 if has_passed else 1)
