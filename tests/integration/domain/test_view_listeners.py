"""Listeners and other tasks change values in place while a handler's objects are stored or loaded."""

import asyncio
from dataclasses import dataclass
from functools import cached_property, partial
from types import SimpleNamespace

import msgspec
import pytest
from sqlalchemy import JSON, ForeignKey, PickleType, event, inspect, text
from sqlalchemy.ext.mutable import MutableComposite, MutableList
from sqlalchemy.orm import DeclarativeBase, Mapped, composite, mapped_column, relationship
from sqlalchemy.orm.attributes import flag_modified

from calliope import Journal
from calliope.domain import ProjectionParkedError, SqlView
from tests.integration.reaching.orders import order, sales

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@dataclass
class Point(MutableComposite):
    x: int
    updates: int

    def __setattr__(self, name, value):
        super().__setattr__(name, value)
        self.changed()


class Base(DeclarativeBase):
    pass


class Page(Base):
    __tablename__ = "page"
    id: Mapped[int] = mapped_column(primary_key=True)
    edits: Mapped[int] = mapped_column(default=0)
    plain: Mapped[dict] = mapped_column(JSON, default=lambda: {"log": []})
    tracked: Mapped[list] = mapped_column(MutableList.as_mutable(JSON), default=list)
    pickled: Mapped[list] = mapped_column(PickleType, default=list)
    point: Mapped[Point] = composite(
        mapped_column("x", default=0), mapped_column("updates", default=0, onupdate=text("updates + 1"))
    )
    parent_id: Mapped[int | None] = mapped_column(ForeignKey("page.id"))
    children: Mapped[list[Page]] = relationship()


async def edited(edit, listener=None, when="before_update"):
    """Return the page after three events. A listener comes late, when the view has already used the class."""

    async def handle(record, rows):
        if record.data.number:
            await edit(await rows.get(Page, 1), rows)
        else:
            rows.add(Page(id=1))

    async with Journal.open("memory://") as journal, SqlView("memory://", Page) as view:
        projection = sales(journal, view, handle)
        await order(journal, [0])
        await projection.catch_up()
        await order(journal, [1, 2, 3])
        event.listen(Page, when, listener := listener or (lambda *_: None))
        try:
            await projection.catch_up()
        finally:
            event.remove(Page, when, listener)
        return await view.get(Page, 1)


def counting(queries):
    async def edit(page, rows):
        page.edits += 1
        for _ in range(queries):
            await rows.get(Page, 2)

    return edit


def log_everywhere(_mapper, _connection, page):
    page.plain["log"].append(page.edits)
    flag_modified(page, "plain")
    page.tracked.append(page.edits)
    page.point.x += 1


def log_in_a_copy(mapper, connection, page):
    page.plain = dict(page.plain)
    log_everywhere(mapper, connection, page)


@pytest.mark.parametrize("queries", range(3))
@pytest.mark.parametrize("listener", [log_everywhere, log_in_a_copy])
async def test_the_changes_of_a_listener_are_stored_once(listener, queries):
    page = await edited(counting(queries), listener)
    assert (page.plain, page.tracked, page.point) == ({"log": [1, 2, 3]}, [1, 2, 3], Point(3, 3))


async def test_a_change_of_a_value_that_a_listener_has_replaced_is_refused():
    async def edit(page, rows):
        (plain := page.plain)["a"] = page.edits = page.edits + 1
        await rows.flush()
        plain["b"] = 1

    with pytest.raises(ProjectionParkedError, match="earlier value"):
        await edited(edit, lambda _, __, page: setattr(page, "plain", {**page.plain, "is_checked": True}))


class Note:
    """Equals only itself."""

    def __init__(self):
        self.text = ""

    @cached_property
    def length(self):
        return len(self.text)


class Draft(msgspec.Struct):
    text: str = ""


@pytest.mark.parametrize("new", [Note, lambda: float("nan")], ids=["object", "NaN"])
async def test_changes_beside_a_value_that_equals_no_copy_are_stored(new, caplog):
    async def edit(page, rows):
        page.pickled.append(new())

    assert len((await edited(edit)).pickled) == 3
    assert not caplog.text


async def test_changes_within_a_value_that_contains_itself_are_stored(caplog):
    async def edit(page, rows):
        if not page.pickled:
            page.pickled = [note := Note()]
            note.itself = note
        else:
            page.pickled[0].itself.text += "a"

    assert (await edited(edit)).pickled[0].text == "aa"
    assert not caplog.text


async def test_an_assigned_value_may_share_parts_with_the_one_before():
    async def edit(page, rows):
        page.plain = {**page.plain, "edited": True}
        await rows.get(Page, 2)
        page.plain["log"].append(0)

    assert (await edited(edit)).plain == {"log": [0, 0, 0], "edited": True}


async def test_a_change_by_another_task_between_two_queries_of_a_load_is_stored():
    async def edit(page, rows):
        async def meddle():
            await is_loading_children.wait()
            page.plain["log"].append(0)

        def note(_connection, _cursor, sql, *_):
            if " IN (" in sql:
                is_loading_children.set()

        page.edits += 1
        is_loading_children, connection = asyncio.Event(), (await rows.connection()).sync_connection
        event.listen(connection, "before_cursor_execute", note)
        await asyncio.gather(rows.get(Page, 1), meddle())
        event.remove(connection, "before_cursor_execute", note)

    assert (await edited(edit)).plain == {"log": [0, 0, 0]}


async def test_a_listener_may_change_a_value_and_then_drop_it():
    def clean(_mapper, _connection, page):
        if page.plain:
            page.plain.pop("log")
            page.plain = page.plain or None

    assert (await edited(counting(0), clean)).plain is None


async def test_a_listener_finds_the_earlier_value_in_the_history():
    earlier = []
    await edited(counting(0), lambda _, __, page: earlier.extend(inspect(page).attrs.edits.history.deleted))
    assert earlier == [0, 1, 2]


@pytest.mark.parametrize("kind", [Note, Draft, partial(SimpleNamespace, text="")])
async def test_changes_within_other_objects_are_stored(kind):
    async def edit(page, rows):
        if page.pickled:
            page.pickled.text += "a"
        else:
            page.pickled = kind()

    assert (await edited(edit)).pickled.text == "aa"


async def test_a_cached_property_is_no_change():
    async def edit(page, rows):
        if not page.pickled:
            page.pickled = [Note()]
        else:
            assert page.pickled[0].length == 0

    updates = []
    await edited(edit, lambda *_: updates.append(None))
    assert len(updates) == 1


async def test_an_equal_composite_leaves_a_column_with_onupdate_as_it_is():
    async def edit(page, rows):
        page.point = Point(0, 0)

    assert (await edited(edit)).point == Point(0, 0)
