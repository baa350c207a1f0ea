"""Awaited attributes, statements and the application's listeners lose no change of a handler."""

import asyncio

import pytest
from sqlalchemy import text, update
from sqlalchemy.dialects.sqlite import insert
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session

from calliope.domain import Outbox, ProjectionParkedError
from tests.integration.domain.boxes import LOG, RAISE, TRIGGER, Box, Stamp, listen, pack
from tests.integration.domain.boxes import view as view
from tests.integration.domain.view_steps import Step, on_sqlite, run
from tests.integration.domain.view_steps import club as club
from tests.integration.domain.view_steps import server as server

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


async def test_changes_within_awaited_values_are_stored(club, view):
    async def deferred(rows):
        (await (await rows.get(Box, 3)).awaitable_attrs.notes).append("deferred")

    async def expired(rows):
        box = await rows.get(Box, 3)
        rows.write(update(Box).values(tags=["set"]))
        (await box.awaitable_attrs.tags).append("expired")

    async def related(rows):
        (box,) = await (await rows.get(Box, 1)).boxes[0].awaitable_attrs.boxes
        box.tags.append("related")

    await run(club, view, pack, deferred, expired, related)
    (row,) = await view.fetch(Box.__table__.select().where(Box.id == 3))
    assert (row.notes, row.tags) == (["deferred"], ["set", "expired", "related"])


@on_sqlite
async def test_values_cannot_be_awaited_in_several_tasks_at_once(club, view):
    async def note(box):
        (await box.awaitable_attrs.notes).append(1)

    async def note_both(rows):
        await asyncio.gather(note(await rows.get(Box, 1)), note(await rows.get(Box, 2)))

    with pytest.raises(ProjectionParkedError, match="one task at a time"):
        await run(club, view, pack, note_both)
    assert await view.fetch("SELECT id FROM box WHERE notes = '[1]'") == []


@on_sqlite
async def test_an_awaited_list_refuses_changes_once_it_is_replaced(club, view):
    async def clear(rows):
        boxes = await (await rows.get(Box, 1)).boxes[0].awaitable_attrs.boxes
        rows.write("INSERT INTO log VALUES (1)")
        await rows.get(Box, 2)
        boxes.clear()

    with pytest.raises(ProjectionParkedError, match=r"earlier value of Box\.boxes"):
        await run(club, view, pack, clear)


def reading_after(statements, attribute):
    async def read(rows):
        box = await rows.get(Box, 2)
        for statement in statements:
            rows.write(statement)
        getattr(box, attribute)

    return read


@on_sqlite
@pytest.mark.parametrize(
    ("statements", "attribute"),
    [
        ([insert(Box).values(id=2).on_conflict_do_update(index_elements=["id"], set_={"n": Box.n + 10})], "n"),
        ([RAISE], "n"),
        ([RAISE], "twice"),
        (["update or ignore /* all */ main.\"BOX\" set notes = '--', -- it's late\n [N]=1"], "n"),
        (["WITH new AS (SELECT 1, 2) UPDATE box SET(notes, n) = (SELECT * FROM new)"], "n"),
        (["INSERT OR REPLACE INTO box (id, n) VALUES (2, 10)"], "tags"),
        (["DELETE FROM box WHERE id = 2", "INSERT INTO box (id, n) VALUES (2, 10)"], "n"),
        (["DELETE FROM box WHERE id = 1"], "outer_id"),
        (["INSERT INTO stamp (box_id) VALUES (2)"], "stamps"),
        (["UPDATE stamp SET box_id = 2"], "stamps"),
    ],
)
async def test_what_a_statement_may_have_changed_cannot_be_read(club, view, statements, attribute):
    with pytest.raises(ProjectionParkedError, match=r"load it with `rows\.get`"):
        await run(club, view, pack, reading_after(statements, attribute))


@on_sqlite
@pytest.mark.parametrize("key", [1, 4], ids=["loaded", "new"])
async def test_a_value_that_is_not_sent_yet_cannot_be_read_after_a_statement_that_changes_it(club, view, key):
    async def count(rows):
        rows.add(box := await rows.get(Box, key) or Box(id=key))
        for _ in range(2):
            box.n = 1
            rows.write(RAISE)
            with pytest.raises(InvalidRequestError, match=r"load it with `rows\.get`"):
                rows.write("INSERT INTO log VALUES (:n)", n=box.n)
            await rows.flush()
        (await rows.get(Box, key)).n += 1

    await run(club, view, pack, count)
    assert (await view.get(Box, key)).n == 12


@on_sqlite
async def test_the_triggers_of_a_view_count_as_part_of_a_statement(club):
    async with club.view(Box, Stamp, LOG, TRIGGER) as view:
        with pytest.raises(ProjectionParkedError, match=r"load it with `rows\.get`"):
            await run(club, view, pack, reading_after(["INSERT INTO log VALUES (1)"], "n"))


async def test_other_statements_leave_a_column_loaded(club, view):
    statements = [
        "UPDATE log SET n = (SELECT max(n) FROM box)",
        update(Box).where(Box.n == 0).values(tags=[]),
        "INSERT INTO box (id, n) VALUES (4, 0)",
        "DELETE FROM box WHERE id = 4",
    ]
    await run(club, view, pack, reading_after(statements, "n"))


async def test_objects_and_statements_on_the_connection_keep_their_order(club, view):
    async def count(rows):
        connection, box = await rows.connection(), await rows.get(Box, 1)
        for execute in (rows.execute, connection.exec_driver_sql, lambda sql: connection.execute(text(sql))):
            box.n += 1
            box.tags.append(box.n)
            await execute(RAISE)
            await box.awaitable_attrs.n

    await run(club, view, pack, count)
    box = await view.get(Box, 1)
    assert (box.n, box.tags) == (33, [1, 12, 23])


@on_sqlite
async def test_listeners_of_all_sessions_do_not_see_a_handler(club, view, request):
    flushed = []
    listen(request, Session, "before_flush", lambda session, *_: flushed.append(session))
    await run(club, view, pack)
    assert flushed == []


async def test_a_handler_may_add_to_an_outbox_but_a_listener_of_its_objects_may_not(club, view, request):
    async def add(rows):
        rows.add(Box(id=9))
        await outbox.create_table_async(await rows.connection())
        await outbox.add_async(await rows.connection(), "steps", Step(0))

    outbox = Outbox(Step)
    listen(request, Stamp, "after_insert", lambda _, connection, __: outbox.add(connection, "steps", Step(1)))
    with pytest.raises(ProjectionParkedError, match="skip the classes of views"):
        await run(club, view, add, pack)
    async with view.reading() as connection:
        assert [each.data for each in await outbox.waiting_async(connection)] == [Step(0)]
