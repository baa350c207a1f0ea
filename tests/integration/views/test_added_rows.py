"""Objects that are sent together give the rows, and the parked event, that a session gives them one by one."""

import enum
from copy import deepcopy
from decimal import Decimal

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from sqlalchemy import JSON, Computed, Engine, ForeignKey, String, TypeDecorator, event, func, null, select
from sqlalchemy.orm import DeclarativeBase, Mapped, MappedAsDataclass, mapped_column, relationship

from calliope import Journal
from calliope.domain import Projection, ProjectionParkedError, SqlTransaction, SqlView
from tests.integration.views.shop import Sold, on_sqlite

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

Size = enum.Enum("Size", "SMALL LARGE")


class Quoted(TypeDecorator):
    impl, cache_ok = String, True

    def process_bind_param(self, value, dialect):
        return repr(value)


class Base(DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "item"
    id: Mapped[int] = mapped_column(primary_key=True)
    label: Mapped[str | None] = mapped_column("other name")
    count: Mapped[int | None] = mapped_column(default=7)
    twice: Mapped[int | None] = mapped_column(Computed("count * 2", persisted=True))
    served: Mapped[str | None] = mapped_column(server_default="server")
    explicit: Mapped[str | None] = mapped_column(String().evaluates_none(), default="default")
    quoted: Mapped[str | None] = mapped_column(Quoted)
    tags: Mapped[list | None] = mapped_column(JSON)
    size: Mapped[Size | None]
    price: Mapped[Decimal | None]
    parts: Mapped[list[Part]] = relationship(back_populates="item")


class Part(Base):
    __tablename__ = "part"
    id: Mapped[int] = mapped_column(primary_key=True)
    item_id: Mapped[int | None] = mapped_column(ForeignKey("item.id"))
    item: Mapped[Item | None] = relationship(back_populates="parts")
    made: Mapped[str] = mapped_column(default=lambda: "called")


class Note(MappedAsDataclass, Base):
    __tablename__ = "note"
    id: Mapped[str] = mapped_column(primary_key=True)
    text: Mapped[str | None] = mapped_column(default="empty")


TEXTS = dict.fromkeys(("label", "served", "explicit", "quoted"), ("", "a"))
VALUES = TEXTS | {"count": (0, 1), "tags": ([], [{"a": None}]), "size": Size, "price": (Decimal("1.5"),)}
FIELDS = st.fixed_dictionaries({}, optional={key: st.sampled_from([None, *each]) for key, each in VALUES.items()})
KINDS = ["add"] * 8 + ["assign", "in place", "sql", "child before", "child after", "part", "note", "write", "read"]
STORIES = st.lists(
    st.lists(st.tuples(st.sampled_from(KINDS), FIELDS), min_size=1, max_size=2), min_size=12, max_size=20
)


async def perform(kind, fields, rows, key):
    item = Item(**deepcopy(fields) | ({"count": null(), "label": func.upper("b")} if kind == "sql" else {}))
    if kind == "child before":
        Part(item=item)
    rows.add({"part": Part(), "note": Note(key, *[None] * (len(fields) % 2))}.get(kind, item))
    match kind:
        case "assign":
            item.count = 3
        case "in place" if fields.get("tags") is not None:
            item.tags.append("later")
        case "child after":
            Part(item=item)
        case "write":
            rows.write("UPDATE item SET count = count + 1")
        case "read":
            rows.add(Note(key, f"{await rows.fetch(select(func.count(Item.id)))} {item.id}"))


async def outcome(shop, story):
    async def handle(record, rows):
        for step, (kind, fields) in enumerate(story[record.data.n]):
            await perform(kind, fields, rows, f"{record.data.n}.{step}")

    await shop.sql(*[f"DROP TABLE IF EXISTS {each}" for each in ("part", "item", "note", "calliope_projection")])
    async with Journal.open("memory://") as journal, SqlView(shop.database, Item, Part, Note) as view:
        await journal.event_stream("till", Sold).persist([Sold(n) for n in range(len(story))])
        projection = Projection("items", journal, view, attempts=1)
        projection.on(Sold)(handle)
        try:
            await projection.catch_up()
        except ProjectionParkedError as error:
            return error.position, error.error
        return [
            await view.fetch(f"SELECT {each} ORDER BY id")
            for each in ("*, tags IS NULL FROM item", "* FROM part", "* FROM note")
        ]


async def compare(shop, story):
    together = await outcome(shop, story)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SqlTransaction, "_can_defer", lambda *_: False)
        assert together == await outcome(shop, story)
    return together


@settings(max_examples=3, deadline=None, suppress_health_check=list(HealthCheck))
@given(story=STORIES)
async def test_the_rows_equal_those_added_one_by_one(shop, story):
    await compare(shop, story)


@pytest.mark.release_check
@settings(max_examples=60, deadline=None, suppress_health_check=list(HealthCheck))
@given(story=STORIES)
async def test_the_rows_are_equal_in_many_stories(shop, story):
    await compare(shop, story)


@on_sqlite
async def test_each_kind_of_step_gives_equal_rows(shop):
    story = [[(kind, fields)] for kind in KINDS[6:] for fields in ({}, dict.fromkeys(VALUES), {"tags": []})]
    assert all(isinstance(rows, list) and rows for rows in await compare(shop, story))


async def test_a_duplicate_parks_its_own_event(shop):
    story = [[("add", {"id": n})] for n in (1, 2, 3, 2, 5)]
    assert (await compare(shop, [*story, [("read", {"id": 6})]]))[0] == 4


@pytest.fixture
def inserts():
    def note(_connection, _cursor, sql, *_):
        sent.extend([sql] * sql.startswith(("INSERT INTO item", "INSERT INTO sale")))

    sent = []
    event.listen(Engine, "before_cursor_execute", note)
    yield sent
    event.remove(Engine, "before_cursor_execute", note)


async def test_plain_objects_share_a_statement(shop, inserts):
    items, *_ = await outcome(shop, [[("add", {"count": n})] for n in range(30)])
    assert (len(items), len(inserts)) == (30, 2)


@on_sqlite
async def test_the_writes_before_a_read_share_a_step(shop, inserts):
    async def handle(record, rows):
        [(count,)] = await rows.fetch("SELECT count(*) FROM sale")
        rows.write("INSERT INTO sale (n) VALUES (:n)", n=count)
        rows.write("INSERT INTO sale (n) VALUES (:n + 1)", n=count)

    await shop.sell("acme", *range(8))
    await shop.deploy(handler=handle)
    assert await shop.sql("SELECT n FROM sale") == [(n,) for n in range(20)]
    assert len(inserts) == 11
