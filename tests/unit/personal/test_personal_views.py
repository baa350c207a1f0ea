"""Views are built anew without the people who were forgotten, wherever the projection runs, now or later."""

from contextlib import asynccontextmanager

import pytest

from calliope.domain import (
    AtLeastOnce,
    Decider,
    InMemory,
    JournalOffsets,
    Projection,
    ProjectionError,
    ProjectionOutdatedError,
    ProjectionParkedError,
    Repository,
    Transaction,
)
from calliope.domain.projections.erasures.reports import ErasureReport, erasure_reports
from calliope.domain.sql_view import SqlView
from calliope.inspection import remains_of
from tests.unit.personal.addresses import TABLE, addresses
from tests.unit.personal.people import ADA, GRACE, Moved, Registered, files_with, opened

pytestmark = pytest.mark.anyio


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.event_loops("asyncio")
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


@pytest.mark.event_loops("asyncio")
@pytest.mark.slow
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


class Index:
    """A target of a program that can be rebuilt, and saves no lineage."""

    def __init__(self) -> None:
        self.emails: list[str] = []
        self.position = 0

    async def offset(self, name):
        return self.position

    @asynccontextmanager
    async def transaction(self, name, offset):
        transaction = Transaction(self.emails, offset)
        yield transaction
        self.position = transaction.reached

    @asynccontextmanager
    async def rebuilding(self, name):
        yield type(self)()

    async def switch(self, name, rebuilt):
        self.emails, self.position = rebuilt.emails, rebuilt.position
        return True


class TracedIndex(Index):
    """The same with a lineage, which its switch leaves alone."""

    saved = None

    async def lineage(self, name):
        return self.saved

    @asynccontextmanager
    async def transaction(self, name, offset):
        async with super().transaction(name, offset) as transaction:
            yield transaction
        self.saved = transaction.lineage or self.saved


def listing(journal, target, **settings):
    projection = Projection("addresses", journal, target, **settings)
    projection.on(Registered)(lambda record, view: view.append(record.data.email))
    return projection


@pytest.mark.slow
@pytest.mark.parametrize("make", [Index, TracedIndex])
async def test_a_target_of_the_program_is_rebuilt_once_also_after_a_restart(tmp_path, make):
    async with opened(tmp_path) as journal:
        index = make()
        await journal.event_stream("people", Registered).persist([Registered("ada", ADA), Registered("grace", GRACE)])
        await listing(journal, index).catch_up()
        await journal.forget("ada")
        await listing(journal, index).catch_up()
        rebuilt = index.emails
        await listing(journal, index).catch_up()
        assert index.emails is rebuilt
        assert (rebuilt, await erasure_reports(journal)) == (["", GRACE], {"addresses": ErasureReport(1)})


@pytest.mark.slow
async def test_a_target_of_the_program_can_have_versions_if_it_saves_a_lineage(tmp_path):
    async with opened(tmp_path) as journal:
        index = TracedIndex()
        await journal.event_stream("people", Registered).persist(Registered("ada", ADA))
        await listing(journal, index).catch_up()
        index.emails.append("wrong")
        await listing(journal, index, version=2).catch_up()
        assert index.emails == [ADA]
        with pytest.raises(ProjectionOutdatedError):
            await listing(journal, index).catch_up()
        with pytest.raises(TypeError, match="version=2 needs a target"):
            listing(journal, Index(), version=2)


@pytest.mark.slow
async def test_a_target_that_cannot_be_rebuilt_reports_a_failure_until_it_has_a_handler(tmp_path):
    async with opened(tmp_path) as journal:
        seen = []
        await journal.event_stream("people", Registered).persist(Registered("ada", ADA))
        await listing(journal, AtLeastOnce(seen, JournalOffsets(journal))).catch_up()
        await journal.forget("ada")
        await journal.event_stream("people", Registered).persist(Registered("grace", GRACE))
        await listing(journal, AtLeastOnce(seen, JournalOffsets(journal))).catch_up()
        assert "on_forgotten" in (await erasure_reports(journal))["addresses"].error
        for _ in range(2):
            projection = listing(journal, AtLeastOnce(seen, JournalOffsets(journal)))
            projection.on_forgotten(lambda subject, view: view.append(f"forget {subject}"))
            await projection.catch_up()
        assert (seen, await erasure_reports(journal)) == ([ADA, GRACE, "forget ada"], {"addresses": ErasureReport(1)})


@pytest.mark.slow
@pytest.mark.parametrize("is_confirmed", [True, False])
async def test_a_program_can_say_that_its_target_has_no_forgotten_data(tmp_path, is_confirmed):
    async with opened(tmp_path) as journal:
        projection = listing(journal, AtLeastOnce([], JournalOffsets(journal)), keeps_personal_data=is_confirmed)
        await journal.event_stream("people", Registered).persist(Registered("ada", ADA))
        await projection.catch_up()
        await journal.forget("ada")
        await projection.confirm_erasures()
        await projection.catch_up()
        report = (await erasure_reports(journal))["addresses"]
        assert (report.reflects(1), report.reflects(2), report.error) == (True, not is_confirmed, "")


async def parcels(journal, way="stream", **settings):
    """Return a projection of moves. Its handler looks up the customer's address."""
    decider = Decider("", lambda event, _: event, lambda _, event: event.email)
    customers = Repository(journal, decider, Registered)
    await customers.execute("ada", Registered("ada", ADA))
    await journal.event_stream("moves", Moved).persist([Moved("ada", "GB"), Moved("ada", "IT")])
    projection = Projection("parcels", journal, InMemory[list[str]](list), **settings)

    @projection.on(Moved)
    async def moved(record, view):
        if way == "stream":
            view.append((await journal.event_stream("ada", Registered).query().run_first()).email)
        elif way == "aggregate":
            view.append((await customers.load("ada")).state)
        elif way == "command":  # a new repository must decrypt the events
            await Repository(journal, decider, Registered).execute("ada", Registered("ada", ADA))
        elif way == "forget":
            await journal.forget("ada")
            await remains_of(journal, "ada")

    return projection


@pytest.mark.slow
@pytest.mark.parametrize("way", ["stream", "aggregate"])
async def test_a_handler_that_looks_up_personal_data_parks_its_event_after_one_call(tmp_path, way):
    async with opened(tmp_path) as journal:
        projection = await parcels(journal, way)
        with pytest.raises(ProjectionParkedError, match=r"`on_forgotten`.*keeps_personal_data=False"):
            await projection.catch_up()
        assert len(projection.target.view) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("way", "keeps"), [("no", True), ("command", True), ("forget", True), ("stream", False)])
async def test_a_handler_that_keeps_no_personal_data_goes_on(tmp_path, way, keeps, caplog):
    async with opened(tmp_path) as journal:
        await (await parcels(journal, way, keeps_personal_data=keeps)).catch_up()
    assert not caplog.text


@pytest.mark.slow
async def test_a_view_that_looks_up_personal_data_counts_if_it_has_a_handler_for_erasures(tmp_path, caplog):
    async with opened(tmp_path) as journal:
        projection = await parcels(journal)
        projection.on_forgotten(lambda _, view: view.clear())
        await projection.catch_up()
        assert projection.target.view == [ADA, ADA]
        await journal.forget("ada")
        assert (await remains_of(journal, "ada")).views
        await projection.catch_up()
        assert ADA not in projection.target.view
        assert not await remains_of(journal, "ada")
    assert not caplog.text


@pytest.mark.slow
async def test_an_erasure_that_comes_after_later_events_is_logged(tmp_path, caplog):
    async with opened(tmp_path) as journal:
        people, emails = journal.event_stream("people", Registered), {}
        await people.persist(Registered("ada", ADA))
        for has_handler in (False, True):
            projection = Projection("index", journal, AtLeastOnce(emails, JournalOffsets(journal)))
            projection.on(Registered)(lambda record, view: view.update(ada=record.data.email))
            if has_handler:
                projection.on_forgotten(lambda person, view: view.pop(person))
            else:
                await projection.catch_up()
                await journal.forget("ada")
                await people.persist(Registered("ada", "returned"))
            await projection.catch_up()
    assert (emails, caplog.text.count("gets erasures that it has missed")) == ({}, 1)


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
async def test_verify_returns_no_rows_of_a_forgotten_person(tmp_path):
    async with opened(tmp_path) as journal, SqlView(tmp_path / "view.db", TABLE) as view:
        await journal.event_stream("people", Registered).persist(Registered("ada", ADA))
        await (projection := addresses(journal, view)).catch_up()
        await journal.forget("ada")
        with pytest.raises(ProjectionError, match="awaits an erasure"):
            await projection.verify()
        await projection.catch_up()
        assert await projection.verify() == []
