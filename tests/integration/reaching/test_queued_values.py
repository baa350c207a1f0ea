"""A handler changes a value after `rows.write` has queued it."""

from array import array
from collections import defaultdict
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from functools import cached_property
from pathlib import Path
from uuid import uuid4

import msgspec
import pytest
from sqlalchemy import JSON, Column, Integer, MetaData, Table, Text, TypeDecorator

from calliope import Journal
from calliope.domain.sql_view import SqlView
from tests.integration.reaching.orders import order, sales

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


class Shown(TypeDecorator):
    impl, cache_ok = Text, True

    def process_bind_param(self, value, dialect):
        return repr(value)


NOTE = Table("note", MetaData(), Column("n", Integer, primary_key=True), Column("v", Shown))
INSERT = NOTE.insert()


class Plain:
    def __init__(self, items):
        self.items, self.itself = items, self


class Entity(Plain):
    def __hash__(self):
        raise NotImplementedError

    @cached_property
    def count(self):
        return len(self.items)


class Lazy:
    __slots__ = ("unset",)

    def __getattr__(self, name):
        raise KeyError(name)


class Struct(msgspec.Struct):
    items: list


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as opened:
        yield opened


@pytest.mark.parametrize("flushes", [True, False])
async def test_a_change_after_a_flush_is_harmless(journal, tmp_path, flushes):
    numbers = array("i", [0])

    async def note(record, rows):
        rows.write(INSERT, n=1, v=numbers)
        if flushes:
            await rows.flush()
        numbers[0] = 7

    await order(journal, [1])
    async with SqlView(tmp_path / "view.db", NOTE) as view:
        await sales(journal, view, note).catch_up()
        assert await view.fetch("SELECT v FROM note") == [(f"array('i', [{0 if flushes else 7}])",)]


async def test_usual_values_cause_no_warning(journal, tmp_path, caplog):
    usual = [uuid4(), Decimal("NaN"), datetime.now(UTC), Path("a"), Enum("Size", "S").S, object(), JSON.NULL, {1}, int]

    def note(record, rows):
        rows.write(INSERT, n=record.data.number, v=(entity := Entity([*usual, Lazy(), date(2020, 1, 1)])))
        entity.items[-1] = date(2020, 1, 1 + 0 * entity.count)
        rows.write(NOTE.delete().where(NOTE.c.n.in_([0, -1])))
        assert list(map(str, usual))

    await order(journal, [1, 2])
    async with SqlView(tmp_path / "view.db", NOTE) as view:
        await sales(journal, view, note).catch_up()
        assert await view.fetch("SELECT n FROM note") == [(1,), (2,)]
    assert not caplog.text


async def test_a_queued_write_copies_subclasses_without_calling_them(journal, tmp_path):
    class Tally(defaultdict):
        def __init__(self):
            super().__init__(list)

    class ReadOnly(list):
        append = extend = __setitem__ = None

    def count(record, rows):
        tally = Tally()
        for number in (1, 2):
            tally["a"].append(number)
            rows.write(table.insert(), n=number, content=ReadOnly([tally]))

    table = Table("counted", MetaData(), Column("n", Integer, primary_key=True), Column("content", JSON))
    await order(journal, [1])
    async with SqlView(tmp_path / "view.db", table) as view:
        await sales(journal, view, count).catch_up()
        assert await view.fetch(table.select()) == [(1, [{"a": [1]}]), (2, [{"a": [1, 2]}])]
