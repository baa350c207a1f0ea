"""A view of mapped classes stores each change of an object with its batch, or raises."""

import enum
from contextlib import suppress

import anyio
import pytest
from sqlalchemy import ARRAY, Column, Enum, ForeignKey, Integer, MetaData, Table, func, insert, select
from sqlalchemy.exc import IntegrityError, InvalidRequestError
from sqlalchemy.ext.asyncio import AsyncAttrs
from sqlalchemy.orm import DeclarativeBase, Mapped, MappedAsDataclass, joinedload, mapped_column, relationship

from calliope.domain import Projection, ProjectionParkedError
from calliope.domain.sql_view import SqlView
from tests.integration.domain.clubs import Joined
from tests.integration.domain.shop_classes import CLASSES, Account, Label, Line, Order, Status
from tests.integration.domain.view_engines import new_database
from tests.integration.domain.view_steps import club as club
from tests.integration.domain.view_steps import on_postgres, on_sqlite, place, run, stepping
from tests.integration.domain.view_steps import server as server

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def view(club):
    async with club.view(*CLASSES) as view:
        yield view


async def test_objects_are_stored_read_and_rebuilt(club, view):
    async def pay(rows):
        order = await rows.get(Order, "a")
        order.status = Status.PAID
        order.lines.append(Line(sku="cup"))
        Line(sku="pot", order=order)
        order.lines.remove(order.lines[0])
        order.labels.append(Label(id="gift"))
        order.notes.append("in place")

    projection = await stepping(club, view, place, pay)
    for work in (projection.catch_up, projection.rebuild):
        await work()
        (order,) = await view.fetch(select(Order))
        assert (order.status, order.notes, order.labels[0].id) == (Status.PAID, ["in place"], "gift")
        assert [line.sku for line in order.lines] == ["cup", "pot"]
    assert len(await view.fetch(select(Order).options(joinedload(Order.lines)))) == 1
    ((order, count),) = await view.fetch(select(Order, func.count()).join(Order.lines).group_by(Order.id))
    assert (order.id, count, await view.fetch(select(Order.id))) == ("a", 2, [("a",)])
    assert ((await view.get(Order, "a")).status, await view.get(Order, "b")) == (Status.PAID, None)


async def test_objects_and_statements_keep_their_order(club, view):
    def replace(rows):
        rows.write("DELETE FROM line")
        rows.write("DELETE FROM orders")
        rows.add(Order(id="a", total=1))
        rows.write("UPDATE orders SET total = total * 10")
        line = Line(order_id="a", sku="?")
        rows.add(line)
        line.sku = "cup"

    async def look(rows):
        order = await rows.get(Order, "a")
        assert (order.total, [line.sku for line in order.lines]) == (10, ["cup"])
        rows.write("UPDATE orders SET total = 20")
        assert (await rows.fetch(select(Order)), order.total) == ([order], 20)
        rows.write("UPDATE orders SET total = 30")
        order.total = 20  # the value that the object has already
        order.notes.append("first")
        rows.write("UPDATE line SET sku = (SELECT CAST(notes AS TEXT) FROM orders)")

    await run(club, view, place, replace, look)
    assert await view.fetch("SELECT total, sku FROM orders, line") == [(20, '["first"]')]


@on_sqlite
async def test_a_failing_write_is_blamed_on_its_event_although_a_later_one_has_sent_it(club, view):
    steps = place, lambda rows: rows.write("DELETE FROM missing"), lambda rows: rows.execute("SELECT 1")
    with anyio.fail_after(20), pytest.raises(ProjectionParkedError, match="parked at position 2"):
        await run(club, view, *steps)


async def test_a_deletion_cascades(club, view):
    async def delete(rows):
        await rows.delete(await rows.get(Order, "a"))

    await run(club, view, place, delete, place, delete)
    assert await view.fetch(select(Line)) == []


async def kept_from_an_earlier_event(rows, view, kept):
    kept[0].total = 1


async def added_again(rows, view, kept):
    rows.add(kept[0])


async def after_a_queued_statement(rows, view, kept):
    order = await rows.get(Order, "a")
    order.total = 1
    rows.write("UPDATE orders SET total = 2")
    order.total = 3


async def with_a_swallowed_error(rows, view, kept):
    with suppress(IntegrityError):
        place(rows)
        await rows.flush()


async def in_a_savepoint(rows, view, kept):
    order = await rows.get(Order, "a")
    async with (await rows.connection()).begin_nested():
        order.total = 1


async def of_another_table(rows, view, kept):
    rows.add(Account(id="a"))


async def of_a_read_only_relationship(rows, view, kept):
    (await rows.get(Order, "a")).shown.clear()


async def of_a_replaced_list(rows, view, kept):
    order = await rows.get(Order, "a")
    lines, order.total = order.lines, 1
    await rows.get(Order, "a")
    lines.clear()


async def from_the_view(rows, view, kept):
    await view.fetch(select(Order))


async def with_a_lazy_load(rows, view, kept):
    (await rows.fetch(select(Line)))[0].order.labels.clear()


@pytest.mark.parametrize(
    ("change", "refusal"),
    [
        (kept_from_an_earlier_event, "Order.total would not be stored"),
        (added_again, "this Order is not new"),
        (after_a_queued_statement, "await rows.flush"),
        (with_a_swallowed_error, "the handler caught that error"),
        (in_a_savepoint, "within a savepoint"),
        (of_another_table, "Account is not a class of this view"),
        (of_a_read_only_relationship, "viewonly"),
        (of_a_replaced_list, "earlier value of Order.lines"),
        (from_the_view, "cannot query its view"),
        (with_a_lazy_load, "not loaded"),
    ],
)
async def test_a_change_that_would_be_lost_parks_its_event(club, view, change, refusal):
    kept = []

    async def keep(rows):
        place(rows)
        kept[:] = [await rows.get(Order, "a")]

    with pytest.raises(ProjectionParkedError, match=refusal):
        await run(club, view, keep, lambda rows: change(rows, view, kept))
    assert (await view.fetch("SELECT id, total FROM orders"), await view.offset("orders")) == ([("a", 0)], 1)


@on_sqlite
async def test_fetched_objects_refuse_changes_and_other_objects_do_not(club, view):
    await run(club, view, place)
    order = await view.get(Order, "a")
    for change in (lambda: setattr(order, "total", 1), order.lines.clear, lambda: setattr(order.lines[0], "sku", "")):
        with pytest.raises(InvalidRequestError, match="would not be stored"):
            change()
    own = Order(id="b")
    own.total = 1
    assert (order.total, own.total) == (0, 1)


@on_sqlite
async def test_a_view_of_tables_returns_columns_and_takes_no_objects(club, view):
    await run(club, view, place)
    async with club.view(Order.__table__) as plain:
        assert await plain.fetch(select(Order)) == [("a", Status.PLACED, 0, [])]
        with pytest.raises(TypeError, match="no mapped classes"):
            async with plain.transaction("orders", 1) as batch:
                place(batch.view)


@pytest.mark.parametrize("has_handler", [False, True])
async def test_a_person_is_erased_from_objects(club, view, has_handler):
    projection = Projection("members", club.journal, view)
    projection.on(Joined)(lambda record, rows: rows.add(Order(id=record.data.member, notes=[str(record.data.email)])))

    async def forget(member, rows):
        (await rows.get(Order, member)).notes[0] = ""

    if has_handler:
        projection.on_forgotten(forget)
    await club.join("ada", "b")
    await projection.catch_up()
    await club.journal.forget("ada")
    await projection.catch_up()
    assert [each.notes for each in await view.fetch(select(Order).order_by(Order.id))] == [[""], ["b@example.org"]]
    assert ((await club.report()).erasures, club.files_have("ada@")) == (1, False)


async def test_dataclasses_subclasses_and_awaited_attributes_work(club):
    class Base(AsyncAttrs, MappedAsDataclass, DeclarativeBase):
        pass

    class Animal(Base):
        __tablename__ = "animal"
        id: Mapped[int] = mapped_column(primary_key=True)
        mother_id: Mapped[int | None] = mapped_column(ForeignKey("animal.id"), init=False)
        kind: Mapped[str] = mapped_column(init=False)
        young: Mapped[list[Animal]] = relationship(default_factory=list)
        __mapper_args__ = {"polymorphic_on": "kind", "polymorphic_identity": "animal"}  # noqa: RUF012

    class Cat(Animal):
        __tablename__ = "cat"
        id: Mapped[int] = mapped_column(ForeignKey("animal.id"), primary_key=True)
        lives: Mapped[int] = mapped_column(default=9)
        __mapper_args__ = {"polymorphic_identity": "cat"}  # noqa: RUF012

    async def grow(rows):
        kitten = (await rows.get(Animal, 1)).young[0]
        kitten.lives = await kitten.awaitable_attrs.lives - 1
        (await kitten.awaitable_attrs.young).append(Cat(3))

    async with club.view(Animal) as view:
        await run(club, view, lambda rows: rows.add(Animal(1, young=[Cat(2)])), grow)
        cats = await view.fetch(select(Cat).order_by(Cat.id))
        assert [(cat.mother_id, cat.lives) for cat in cats] == [(1, 8), (2, 9)]


def sizes(name, *members, more=()):
    kind = Enum(enum.Enum("Size", members))
    return Table(name, MetaData(), Column("size", kind), Column("others", ARRAY(Enum("x'y", name="Odd %"))), *more)


@on_postgres
async def test_an_enum_gains_members_and_outlives_a_switch_while_another_view_uses_it(club):
    async with club.view(sizes("shirt", "S", "L")) as view, club.view(sizes("shoe", "S", "L")):
        await run(club, view, lambda rows: rows.write("INSERT INTO shirt VALUES ('L')"))
    for version, more in ((2, []), (3, [Column("n", Integer)])):
        table = sizes("shirt", "S", "M", "L", "XL", more=more)

        def fill(rows, table=table):
            for size in ("XL", "L", "M", "S"):
                rows.write(insert(table), size=size, others=["x'y"])

        async with club.view(table) as view:
            await run(club, view, fill, version=version)
            found = await view.fetch(select(table).order_by(table.c.size))
            assert [(row.size.name, row.others) for row in found] == [(size, ["x'y"]) for size in ("S", "M", "L", "XL")]


@on_postgres
async def test_an_enum_of_the_application_is_not_changed(club, caplog):
    async with club.view("CREATE TYPE size AS ENUM ('S')"), club.view(sizes("shirt", "S", "M")) as view:
        assert await view.fetch("SELECT CAST(enum_range(CAST(NULL AS size)) AS text)") == [("{S}",)]
    assert "lacks ['M']" in caplog.text


@on_postgres
async def test_an_enum_with_the_stored_comment_belongs_to_views(club):
    stored = ("CREATE TYPE size AS ENUM ('S')", "COMMENT ON TYPE size IS 'Created for a view of Calliope'")
    async with club.view(*stored), club.view(sizes("shirt", "S", "M")) as view:
        assert await view.fetch("SELECT CAST(enum_range(CAST(NULL AS size)) AS text)") == [("{S,M}",)]


def test_a_base_class_is_no_definition():
    with pytest.raises(TypeError, match="a class that is mapped to a table"):
        SqlView("view.db", Order.__base__)


@on_postgres
@pytest.mark.parametrize("sql", ["SET TIME ZONE 'Asia/Tokyo'", "SELECT set_config('timezone', 'Asia/Tokyo', false)"])
async def test_a_setting_of_one_view_does_not_reach_another(server, sql):
    url = await new_database(server)
    async with SqlView(url, *CLASSES) as view, SqlView(url, "CREATE TABLE IF NOT EXISTS other (n INT)") as other:
        before = await other.fetch("SHOW timezone")
        async with view.reading() as connection:
            await connection.exec_driver_sql(sql)
        assert await other.fetch("SHOW timezone") == before
