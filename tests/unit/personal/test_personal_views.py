"""Views are built anew without the people who were forgotten, wherever the projection runs, now or later."""

import pytest

from calliope import Journal
from calliope.domain import InMemory, Projection
from calliope.domain.sql_transaction import SqlTransaction
from calliope.domain.sql_view import SqlView
from tests.unit.personal.people import ADA, GRACE, Moved, Registered, files_with, opened

pytestmark = pytest.mark.anyio

TABLE = "CREATE TABLE IF NOT EXISTS person (id TEXT PRIMARY KEY, email TEXT)"


def addresses(journal: Journal, view: SqlView) -> Projection[SqlTransaction]:
    projection = Projection("addresses", journal, view)

    @projection.on(Registered)
    def registered(record, rows) -> None:
        rows.write("INSERT INTO person VALUES (:id, :email)", id=record.data.customer_id, email=record.data.email)

    return projection


async def test_a_view_in_memory_is_built_anew(tmp_path):
    async with opened(tmp_path) as journal:
        target = InMemory[list[str]](list)
        projection = Projection("addresses", journal, target)
        projection.on(Registered)(lambda record, view: view.append(record.data.email))
        await journal.event_stream("people", Registered).persist([Registered("ada", ADA), Registered("grace", GRACE)])
        await projection.catch_up()
        assert target.view == [ADA, GRACE]
        await journal.forget("ada")
        await projection.catch_up()
        assert target.view == ["", GRACE]


async def test_a_view_without_personal_data_is_left_alone(tmp_path):
    async with opened(tmp_path) as journal:
        made = []
        target = InMemory[list[str]](lambda: made.append(1) or [])
        projection = Projection("countries", journal, target)
        projection.on(Moved)(lambda record, view: view.append(record.data.country))
        await journal.event_stream("people", Registered | Moved).persist([Registered("ada", ADA), Moved("ada", "GB")])
        await projection.catch_up()
        await journal.forget("ada")
        await projection.catch_up()
        assert target.view == ["GB"]
        assert made == [1]


@pytest.mark.parametrize("anyio_backend", ["asyncio"])
@pytest.mark.slow
async def test_tables_are_built_anew_by_the_next_run_and_leave_no_trace(tmp_path):
    async with opened(tmp_path) as journal:
        async with SqlView(tmp_path / "view.db", TABLE) as view:
            people = [Registered(str(number), f"no{number}.{ADA}") for number in range(300)]
            await journal.event_stream("people", Registered).persist(people)
            await addresses(journal, view).catch_up()
            assert files_with(f"no7.{ADA}", tmp_path)
        await journal.forget(*[str(number) for number in range(299)])
    async with opened(tmp_path) as journal, SqlView(tmp_path / "view.db", TABLE) as view:
        await addresses(journal, view).catch_up()
        assert len(await view.fetch("SELECT * FROM person WHERE email = ''")) == 299
        assert await view.fetch("SELECT email FROM person WHERE email <> ''") == [(f"no299.{ADA}",)]
        assert [number for number in range(299) if files_with(f"no{number}.{ADA}", tmp_path)] == []


@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_a_running_projection_builds_its_tables_anew_at_once(tmp_path):
    async with opened(tmp_path) as journal, opened(tmp_path) as other, SqlView(tmp_path / "view.db", TABLE) as view:
        projection = addresses(journal, view)
        async with projection.running():
            reply = await journal.event_stream("people", Registered).persist([Registered("ada", ADA)])
            await projection.wait_for(reply.position)
            await other.forget("ada")
            while await view.fetch("SELECT email FROM person") != [("",)]:
                await projection.wait_for(reply.position)
        assert await view.lineage("addresses") is not None
