"""A view loses no rows through foreign keys, dropped tables or errors that a handler catches."""

from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial

import pytest
from sqlalchemy import (
    DDL,
    JSON,
    Column,
    Enum,
    ForeignKey,
    Integer,
    MetaData,
    PickleType,
    Table,
    event,
    select,
    text,
    update,
)
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import DeclarativeBase, Mapped, composite, mapped_column, relationship

from calliope.domain import Projection, ProjectionError, ProjectionParkedError, SqlView
from calliope.domain.views.engines.engine import transaction
from tests.integration.domain.view_steps import (
    ADD,
    NUMBERS,
    Step,
    adding,
    numbers,
    on_postgres,
    on_sqlite,
    run,
    stepping,
)
from tests.integration.domain.view_steps import club as club
from tests.integration.domain.view_steps import server as server

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


NOTES = "CREATE TABLE IF NOT EXISTS note (n INTEGER REFERENCES number ON DELETE CASCADE)"


@dataclass
class Address:
    city: str


class Base(DeclarativeBase):
    pass


class Team(Base):
    __tablename__ = "team"
    id: Mapped[int] = mapped_column(primary_key=True)
    points: Mapped[int] = mapped_column(default=0)
    facts = mapped_column(JSON, default=lambda: {"tags": [1]})
    address = mapped_column(PickleType)
    home: Mapped[Address] = composite(mapped_column("city", default="Ulm"))
    people: Mapped[list[Person]] = relationship()


class Person(Base):
    __tablename__ = "person"
    id: Mapped[int] = mapped_column(primary_key=True)
    team_id: Mapped[int] = mapped_column(ForeignKey("team.id", ondelete="CASCADE"))
    kind: Mapped[str]
    __mapper_args__ = {"polymorphic_on": "kind", "polymorphic_identity": "person"}  # noqa: RUF012


class Coach(Person):
    __tablename__ = "coach"
    id: Mapped[int] = mapped_column(ForeignKey("person.id", ondelete="CASCADE"), primary_key=True)
    years: Mapped[int]
    squad: Mapped[Team] = relationship(viewonly=True)
    __mapper_args__ = {"polymorphic_identity": "coach"}  # noqa: RUF012


def found(rows):
    rows.add(Team(id=1, address=Address("Bonn"), people=[Coach(id=1, years=3)]))


async def test_the_database_cascades_a_deletion_between_classes(club, caplog):
    async with club.view(Team, Person) as view:
        projection = await stepping(club, view, found, lambda rows: rows.write("DELETE FROM team"))
        for work in (projection.catch_up, projection.rebuild):
            await work()
            assert await view.fetch("SELECT id FROM person UNION SELECT id FROM coach") == []
    assert "ignores" not in caplog.text


@on_sqlite
@pytest.mark.parametrize("definitions", [(NUMBERS, NOTES), (Person,)], ids=["sql", "open"])
async def test_a_cascade_that_sqlite_would_ignore_is_refused(club, definitions):
    with pytest.raises(ValueError, match="SQLite would ignore ON DELETE CASCADE"):
        async with club.view(*definitions):
            pass


@on_sqlite
async def test_a_view_can_be_rebuilt_without_its_cascade(club):
    without = NOTES.replace("ON DELETE CASCADE", "ON DELETE RESTRICT /* not ON DELETE CASCADE */")
    async with club.view(NUMBERS) as view, transaction(view._connections.writing()) as connection:
        await connection.execute(text(NOTES))
    async with club.view(NUMBERS, without) as view:
        await (await stepping(club, view, adding(1))).rebuild()
        assert await view.fetch("SELECT on_delete FROM pragma_foreign_key_list('note')") == [("RESTRICT",)]


@on_postgres
async def test_a_rebuild_deletes_no_rows_of_the_application(club):
    async with club.view(NUMBERS) as view:
        projection = await stepping(club, view, adding(1))
        await projection.catch_up()
        async with club.database.begin() as connection:
            await connection.execute(text(NOTES))
            await connection.execute(text("INSERT INTO note VALUES (1)"))
        with pytest.raises(ProjectionError, match="rows of note, through its foreign key 'note_n_fkey'"):
            await projection.rebuild()
        async with club.database.begin() as connection:
            await connection.execute(text("ALTER TABLE note DROP CONSTRAINT note_n_fkey"))
        await projection.rebuild()
        assert await view.fetch("SELECT n FROM note") == [(1,)]


async def test_a_view_whose_table_was_dropped_is_rebuilt(club, caplog):
    for is_dropped in (False, False, True):
        if is_dropped:
            async with club.view("DROP TABLE number"):
                pass
        async with club.view(NUMBERS) as view:
            await run(club, view, adding(1), adding(2), version=2)
            assert await numbers(view) == [1, 2]
        assert ("were dropped" in caplog.text) == is_dropped


async def test_objects_have_the_columns_and_relationships_of_their_subclass(club):
    async def age(rows):
        (await rows.get(Person, 1)).years += 1

    async def age_in_team(rows):
        (await rows.get(Team, 1)).people[0].years += 1
        assert (await rows.get(Person, 1)).squad.id == 1

    async with club.view(Team, Person) as view:
        await run(club, view, found, age, age_in_team)
        (coach,) = await view.fetch(select(Person))
        assert (coach.years, coach.squad.id, (await view.get(Team, 1)).people[0].years) == (5, 1, 5)


@on_sqlite
@pytest.mark.parametrize("loads_again", [True, False])
async def test_an_object_does_not_undo_an_update(club, loads_again):
    async def score(rows):
        team = await rows.get(Team, 1)
        rows.write(update(Team).values(points=Team.points + 10))
        team.facts["tags"][0] = True
        if loads_again:
            await rows.get(Team, 1)
        team.points += 1

    async with club.view(Team, Person) as view:
        if loads_again:
            await run(club, view, found, score)
            assert await view.fetch("SELECT points, facts FROM team") == [(11, '{"tags": [true]}')]
        else:
            with pytest.raises(ProjectionParkedError, match="a statement may have changed it"):
                await run(club, view, found, score)


@on_sqlite
async def test_values_of_a_fetched_object_are_copies(club):
    kept = []

    async def keep(rows):
        kept.append(await rows.get(Team, 1))

    async with club.view(Team, Person) as view:
        await run(club, view, found, keep)
        (team,) = kept
        (await view.get(Team, 1)).facts["tags"].clear()
        assert team.facts == (await view.get(Team, 1)).facts == {"tags": [1]}


@on_sqlite
async def test_a_change_within_a_composite_is_stored(club):
    async def move(rows):
        (await rows.get(Team, 1)).home.city += " Nord"
        await rows.flush()
        (await rows.get(Team, 1)).home.city += "ost"

    async with club.view(Team, Person) as view:
        await run(club, view, found, move)
        assert await view.fetch("SELECT city FROM team") == [("Ulm Nordost",)]


async def test_a_foreign_key_that_closes_a_circle_has_its_action(club):
    metadata = MetaData()
    late = ForeignKey("b.id", use_alter=True, ondelete="SET NULL")

    class Circle(DeclarativeBase):
        pass

    class First(Circle):
        __table__ = Table("a", metadata, Column("id", Integer, primary_key=True), Column("b", late))

    class Second(Circle):
        __table__ = Table("b", metadata, Column("id", Integer, primary_key=True), Column("a", ForeignKey("a.id")))

    def fill(rows):
        for statement in ("INSERT INTO b VALUES (1, NULL)", "INSERT INTO a VALUES (1, 1)", "DELETE FROM b"):
            rows.write(statement)

    for version in (1, 2):
        async with club.view(First, Second) as view:
            await run(club, view, fill, version=version)
            assert await view.fetch("SELECT id, b FROM a") == [(1, None)]


def catching(*numbers):
    async def add(rows):
        adding(*numbers)(rows)
        with suppress(IntegrityError):
            await rows.flush()

    return add


async def test_an_error_of_an_earlier_event_parks_that_event_although_a_handler_catches_it(club):
    async with club.view(NUMBERS) as view:
        with pytest.raises(ProjectionParkedError, match="position 2"):
            await run(club, view, adding(1), adding(1), adding(2), catching(3))
        assert await numbers(view) == [1]


@on_sqlite
async def test_a_handler_may_catch_the_error_of_its_last_write(club):
    async with club.view(NUMBERS) as view:
        await run(club, view, adding(1), adding(2), catching(1), catching(3), adding(4))
        assert await numbers(view) == [1, 2, 3, 4]


@on_sqlite
async def test_a_handler_that_catches_the_error_of_a_write_before_others_fails(club):
    async with club.view(NUMBERS) as view:
        with pytest.raises(ProjectionParkedError, match=r"position 3.*were not run"):
            await run(club, view, adding(1), adding(2), catching(1, 9), catching(3))
        assert await numbers(view) == [1, 2]


async def test_writes_of_one_statement_may_have_different_values(club):
    table = Table("pair", MetaData(), Column("n", Integer, primary_key=True), Column("x", Integer))
    add = table.insert()
    steps = [lambda rows, values=values: rows.write(add, **values) for values in ({"n": 1}, {"n": 2, "x": 5})]
    async with club.view(table) as view:
        await run(club, view, *steps)
        assert [tuple(row) for row in await view.fetch("SELECT n, x FROM pair ORDER BY n")] == [(1, None), (2, 5)]


INDEX = "CREATE INDEX IF NOT EXISTS by_n ON %(table)s (n)"


@on_sqlite
@pytest.mark.parametrize(
    ("is_for_all", "listener", "given", "warns"),
    [
        (False, DDL(INDEX), [], True),
        (False, DDL(INDEX), [NUMBERS], True),
        (False, DDL(INDEX), [INDEX % {"table": "score"}], False),
        (False, DDL(INDEX).execute_if(dialect="postgresql"), [], False),
        (False, lambda *_, **__: None, [], True),
        (False, partial(lambda *_, **__: None), [], True),
        (True, DDL(INDEX % {"table": "score"}), [], True),
        (True, DDL(INDEX % {"table": "other"}), [], False),
    ],
)
async def test_a_listener_that_would_create_something_is_logged(club, is_for_all, listener, given, warns, caplog):
    size = Enum("S", name="size", metadata=(metadata := MetaData()))
    table = Table("score", metadata, Column("n", Integer), Column("size", size))
    event.listen(metadata if is_for_all else table, "after_create", listener)
    async with club.view(table, *given) as view:
        await (await stepping(club, view, lambda _: None)).rebuild()
    assert caplog.text.count("does not run the listener") == warns


@pytest.mark.parametrize("is_filled", [True, False])
@pytest.mark.parametrize("name", ["orders", "renamed"])
async def test_rows_without_an_offset_are_refused_and_a_rebuild_repairs_them(club, name, is_filled):
    async def count(rows):
        rows.write("INSERT INTO number SELECT count(*) FROM number")

    async with club.view(NUMBERS) as view:
        await run(club, view, count)
        async with transaction(view._connections.writing()) as connection:
            await connection.execute(text(f"DELETE FROM number WHERE NOT {is_filled}"))
            await connection.execute(text("DELETE FROM calliope_projection"))
    async with club.view(NUMBERS) as view:
        projection = Projection(name, club.journal, view)
        projection.on(Step)(lambda _, rows: count(rows))
        refusal = pytest.raises(ProjectionError, match=r"has no offset, but its tables \['number'\] have rows")
        for _ in range(2):
            with refusal if is_filled else nullcontext():
                await projection.catch_up()
        assert await numbers(view) == [0]
        await projection.rebuild()
        await projection.catch_up()
        assert await numbers(view) == [0]


async def test_a_projection_that_starts_later_may_find_rows_only_at_its_first_start(club):
    async with club.view(NUMBERS) as view, transaction(view._connections.writing()) as connection:
        await connection.execute(text(ADD), {"n": 1})
    await club.journal.event_stream("steps", Step).persist([Step(0), Step(1)])
    async with club.view(NUMBERS) as view:
        await run(club, view, adding(1), adding(2), after=1)
        assert await numbers(view) == [1, 2]
        async with transaction(view._connections.writing()) as connection:
            await connection.execute(text("DELETE FROM calliope_projection"))
    async with club.view(NUMBERS) as view:
        with pytest.raises(ProjectionError, match="has no offset"):
            await run(club, view, adding(1), adding(2), after=1)


@on_sqlite
async def test_a_trigger_that_inserts_does_not_excuse_rows_without_an_offset(club):
    trigger = "CREATE TRIGGER IF NOT EXISTS next AFTER DELETE ON number BEGIN INSERT INTO number VALUES (0); END"
    async with club.view(NUMBERS, trigger) as view, transaction(view._connections.writing()) as connection:
        await connection.execute(text(ADD), {"n": 1})
    async with club.view(NUMBERS, trigger) as view:
        with pytest.raises(ProjectionError, match="has no offset"):
            await run(club, view, adding(2))


async def test_rows_that_the_definitions_insert_are_accepted(club, caplog):
    definitions = NUMBERS, "INSERT INTO number VALUES (7) ON CONFLICT DO NOTHING"
    async with club.view(*definitions):  # as by a web server that starts before the worker
        pass
    async with club.view(*definitions) as view:
        projection = await stepping(club, view, lambda _: None)
        await projection.catch_up()
        await projection.rebuild()
    assert not caplog.text


@on_postgres
@pytest.mark.parametrize("definitions", [[], [NOTES.replace(" REFERENCES number ON DELETE CASCADE", "")]])
async def test_a_table_that_the_view_fills_but_does_not_define_is_not_filled_twice(club, definitions):
    async with club.database.begin() as connection:
        await connection.execute(text("CREATE TABLE number (n INTEGER)"))
    async with club.view(*definitions) if definitions else SqlView(club.database) as view:
        projection = await stepping(club, view, lambda rows: rows.write(ADD, n=1), batch=1)
        await projection.catch_up()
        with pytest.raises(ProjectionParkedError, match="number', which is not among the definitions"):
            await projection.rebuild()
        assert await numbers(view) == [1]
