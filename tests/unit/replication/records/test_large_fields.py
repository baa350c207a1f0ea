"""The shortcuts for large fields give the results of the long way, and keep nothing of a deleted record."""

import sys
from dataclasses import dataclass
from datetime import date
from typing import Annotated, Any

import pydantic
import pytest

from crdts import Json, LWWMap, ORMap
from crdts.maps.map_entries import held_at
from replication.records import form
from replication.records.documents import cells_of
from replication.records.shape import Shape
from replication.records.sql.columns import column
from replication.records.sql.times import DATE, times_in
from tests.unit.replication.records.devices import alone

pytestmark = pytest.mark.anyio


@dataclass
class Task:
    id: int
    note: Any = ""


@dataclass
class Board:
    tasks: Annotated[list[Task], Json]


SHAPE = Shape(Board)


def board(count=40):
    return Board([*map(Task, range(count))])


@pytest.mark.slow
async def test_edits_that_alternate_between_records_read_only_the_changed_cells(tmp_path):
    async with alone(tmp_path, Board) as (_, _, things):
        ids, calls = await things.insert([board(), board(41)]), []

        async def edit_each(note):
            for each in ids:
                async with things.edit(each) as record:
                    record.tasks[7].note = note
            assert len(await things.find("tasks ->> '$[7].note' = :note", note=note)) == 2

        await edit_each("first")
        sys.setprofile(lambda frame, event, _: calls.append(frame.f_code.co_qualname) if event == "call" else None)
        try:
            await edit_each("second")
        finally:
            sys.setprofile(None)
        assert 0 < calls.count("Cells.contents") < 80  # one record has 161 cells


def read(record):
    found = form.read(SHAPE.fields, record)
    assert found == form.read(SHAPE.fields, ORMap.from_bytes(record.to_bytes(), "fresh"))
    return found


def inserted():
    form.insert(SHAPE.fields, record := ORMap("a"), SHAPE.checked(board()))
    read(record)
    return record


def test_a_field_that_was_read_follows_concurrent_writes_removals_and_tidying():
    record = inserted()
    for number, other in enumerate([record.copy(name) for name in "bcd"], 1):
        new = read(other)
        new["tasks"][0]["note"] = number
        del new["tasks"][number]
        form.write(SHAPE.fields, other, read(other), new, other)
        record.merge(other)
        assert read(record)["tasks"][0]["note"] == number
    record.tidy()
    assert len(read(record)["tasks"]) == 37
    record.update("tasks", LWWMap, lambda entries: entries.assign("no path", 1))
    with pytest.raises(ValueError, match="another rule"):
        form.read(SHAPE.fields, record)


def test_a_deletion_drops_the_view_even_if_a_concurrent_edit_keeps_the_map():
    record = inserted()
    deletion = record.copy("b").clear()
    form.write(SHAPE.fields, record, read(record), SHAPE.checked(board(41)), record)
    assert cells_of(held_at(record, "tasks")).store.memo is not None
    record.apply(deletion)
    assert cells_of(held_at(record, "tasks")).store.memo is None


def nested(depth):
    return [nested(depth - 1)] if depth else 1


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("note", date(2027, 1, 4), r"tasks\[9\]\.note"),
        ("typo", 1, r"tasks\[9\]\.typo is not a field"),
        ("id", 2**63, "64 bits"),
        ("note", nested(30), "over 32 deep"),
    ],
)
def test_one_bad_item_among_many_is_refused(name, value, message):
    setattr((record := board()).tasks[9], name, value)
    with pytest.raises(ValueError, match=message):
        SHAPE.checked(record)


class Open(pydantic.BaseModel, extra="allow"):
    id: int


@pytest.mark.parametrize(
    "items",
    [
        [*board().tasks, Task(1, [Task(2, date(2027, 1, 4))])],
        [Open(id=1)] * 9 + [Open(id=2, more=3)],
        [pydantic.RootModel[list[int]]([1])] * 9,
    ],
)
def test_the_column_of_many_objects_has_that_of_each(items):
    assert column(items) == f"[{','.join(map(column, items))}]"


def test_one_date_among_many_objects_is_found():
    assert [*times_in([*board().tasks, Task(1, date(2027, 1, 4))], ())] == [("note", DATE)]
