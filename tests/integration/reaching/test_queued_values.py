"""A handler changes a value after `rows.write` has queued it."""

from array import array
from collections import UserDict, defaultdict
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from functools import cached_property
from pathlib import Path
from uuid import uuid4

import msgspec
import pytest
from sqlalchemy import JSON, Column, Integer, MetaData, Table, Text, TypeDecorator, bindparam, func, text
from sqlalchemy.dialects.sqlite import insert

from calliope import Journal
from calliope.domain.projections.sql.batch import values
from calliope.domain.sql_view import SqlView
from tests.integration.reaching.test_costs import order, sales

pytestmark = pytest.mark.anyio

WARNING = "after rows.write had queued it"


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


@dataclass(frozen=True)
class Frozen:
    items: list = field(default_factory=list)


class Struct(msgspec.Struct):
    items: list


class Slotted(list):
    __slots__ = ("more",)


def user_dict(items):
    return UserDict(items=items)


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as opened:
        yield opened


WRITES = {
    "values": lambda rows, n, items: rows.write(INSERT.values(n=n, v=items)),
    "two rows": lambda rows, n, items: rows.write(INSERT.values([{"n": n, "v": items}, {"n": -n, "v": func.abs(1)}])),
    "many rows": lambda rows, n, items: rows.write(
        INSERT.values([{"n": 1_000 * n + row, "v": items if row == 299 else [row]} for row in range(300)])
    ),
    "upsert": lambda rows, n, items: rows.write(insert(NOTE).on_conflict_do_update(["n"], set_={"v": items}), n=1),
    "text": lambda rows, n, items: rows.write(text("SELECT :v").bindparams(bindparam("v", items, Shown))),
    "plain object": lambda rows, n, items: rows.write(INSERT, n=n, v=Plain(items)),
    "object in a list": lambda rows, n, items: rows.write(INSERT, n=n, v=[{"a": Plain(Plain(items))}]),
    "deep": lambda rows, n, items: rows.write(INSERT, n=n, v=Plain(Plain(Plain(Plain(Plain(items)))))),
    "entity": lambda rows, n, items: rows.write(INSERT, n=n, v=Entity(items)),
    "frozen dataclass": lambda rows, n, items: rows.write(INSERT, n=n, v=Frozen(items)),
    "struct": lambda rows, n, items: rows.write(INSERT, n=n, v=Struct(items)),
    "user dict": lambda rows, n, items: rows.write(INSERT, n=n, v=user_dict(items)),
    "slots": lambda rows, n, items: rows.write(INSERT, n=n, v=Slotted([items])),
}


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
@pytest.mark.parametrize("is_shared", [True, False], ids=["changed", "unchanged"])
async def test_a_change_of_a_value_that_is_not_copied_is_logged(journal, tmp_path, write, is_shared, caplog):
    items = [float("nan")]

    def note(record, rows):
        items.append(record.data.number)
        write(rows, record.data.number, items if is_shared else items.copy())

    await order(journal, [1, 2, 3])
    async with SqlView(tmp_path / "view.db", NOTE) as view:
        await sales(journal, view, note).catch_up()
    assert caplog.text.count(WARNING) == is_shared


async def test_a_change_that_is_taken_back_is_logged(journal, tmp_path, caplog):
    def note(record, rows):
        value.items = record.data.number % 2
        rows.write(INSERT, n=record.data.number, v=value)

    value = Plain(0)
    await order(journal, range(3))
    async with SqlView(tmp_path / "view.db", NOTE) as view:
        await sales(journal, view, note).catch_up()
    assert caplog.text.count(WARNING) == 1


async def test_a_change_late_in_a_batch_is_logged(journal, tmp_path, caplog):
    def note(record, rows):
        rows.write(INSERT, n=record.data.number, v=(value := Plain([])))
        if record.data.number == 99:
            value.items.append(1)

    await order(journal, range(100))
    async with SqlView(tmp_path / "view.db", NOTE) as view:
        await sales(journal, view, note).catch_up()
    assert caplog.text.count(WARNING) == 1


@pytest.mark.parametrize("flushes", [True, False])
async def test_a_change_after_a_flush_is_harmless(journal, tmp_path, flushes, caplog):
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
    assert (WARNING in caplog.text) != flushes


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


def test_the_watch_of_large_values_is_limited(monkeypatch):
    visited, parts_of, queued = [], values._parts_of, values.QueuedValues()
    monkeypatch.setattr(values, "_parts_of", lambda *given: visited.append(None) or parts_of(*given))
    graph = Plain([Plain([]) for _ in range(10_000)])
    queued.copied(graph)
    queued.check()
    assert 0 < len(visited) <= 2 * values.WATCHED_PARTS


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
