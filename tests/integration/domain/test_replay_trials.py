"""A function of `on_replay` that leaves a total behind is reported, and the trial changes no view."""

from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime

import pytest

from calliope.domain import InMemory, Projection
from tests.integration.domain import test_view_objects
from tests.integration.domain.shop_classes import CLASSES, Line, Order
from tests.integration.domain.test_view_objects import Step, on_sqlite

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

anyio_backend, server, club = test_view_objects.anyio_backend, test_view_objects.server, test_view_objects.club


async def replay(club, target, handle, clear):
    """Let two streams have two concurrent events each. The handler gets three events of each."""
    projection = Projection("list", club.journal, target)
    projection.on(Step)(handle)
    projection.on_replay(clear)
    for name in "ab":
        for writer in ("ana", "ben"):
            stream = club.journal.replicated_event_stream(name, Step, replica_id=writer, follows="observed")
            await stream.persist(Step(1))
        await projection.catch_up()


@pytest.mark.parametrize(("clears", "rows", "warnings"), [(True, 4, 0), (False, 6, 1)])
async def test_a_table_that_is_not_cleared_is_named_once(club, caplog, clears, rows, warnings):
    async def handle(record, rows):
        rows.add(order := await rows.get(Order, record.stream_id) or Order(id=record.stream_id))
        order.lines.append(Line(sku="tea"))
        rows.write("INSERT INTO sales VALUES (:id)", id=record.stream_id)

    async def clear(stream_id, rows):
        if order := await rows.get(Order, stream_id):
            await rows.delete(order)
        if clears:
            rows.write("DELETE FROM sales WHERE id = :id", id=stream_id)

    async with club.view(*CLASSES, "CREATE TABLE IF NOT EXISTS sales (id TEXT)") as view:
        await replay(club, view, handle, clear)
        assert await view.fetch("SELECT count(*) FROM sales") == [(rows,)]
    assert caplog.text.count("does not clear table 'sales',") == caplog.text.count("on_replay does") == warnings


@dataclass
class Sales:
    by_stream: Counter = field(default_factory=Counter)
    totals: Counter = field(default_factory=Counter)


@on_sqlite
@pytest.mark.parametrize(("clears", "total", "warnings"), [(True, 4, 0), (False, 6, 1)])
async def test_a_total_in_memory_that_is_not_corrected_is_reported_once(club, caplog, clears, total, warnings):
    def handle(record, view):
        view.by_stream[record.stream_id] += 1
        view.totals["tea"] += 1

    def clear(stream_id, view):
        view.totals["tea"] -= clears * view.by_stream.pop(stream_id, 0)

    await replay(club, target := InMemory(Sales), handle, clear)
    assert (target.view.totals["tea"], caplog.text.count("on_replay does not clear")) == (total, warnings)


TALLY = "CREATE TABLE IF NOT EXISTS tally (id TEXT PRIMARY KEY, n FLOAT, seen TEXT)"
COUNT = "INSERT INTO tally VALUES (:id, 0.1, :now) ON CONFLICT (id) DO UPDATE SET n = tally.n + 0.1, seen = :now"
SUBTRACT = "UPDATE tally SET n = n - coalesce((SELECT n FROM tally WHERE id = :id), 0) WHERE id = 'all'"


@pytest.mark.parametrize("most_rows", [1, 100])
@pytest.mark.parametrize("subtracts", [True, False])
async def test_a_total_among_the_rows_of_streams_is_reported(club, caplog, monkeypatch, subtracts, most_rows):
    monkeypatch.setattr("calliope.domain.projections.sql.orm.uncleared._MOST_ROWS", most_rows)

    def handle(record, rows):
        for key in (record.stream_id, "all"):
            rows.write(COUNT, id=key, now=datetime.now(UTC).isoformat())

    def clear(stream_id, rows):
        if subtracts:
            rows.write(SUBTRACT, id=stream_id)
        rows.write("DELETE FROM tally WHERE id = :id", id=stream_id)

    async with club.view(TALLY) as view:
        await replay(club, view, handle, clear)
    assert ("does not clear table 'tally'," in caplog.text) != subtracts


@on_sqlite
async def test_a_total_in_json_is_reported_although_the_handlers_delete_from_its_table(club, caplog):
    def handle(record, rows):
        rows.write("INSERT OR IGNORE INTO tally VALUES ('all', 0, '[0]')")
        rows.write("UPDATE tally SET seen = json_array(json_extract(seen, '$[0]') + 1)")
        rows.write("DELETE FROM tally WHERE seen = '[0]'")

    async with club.view(TALLY) as view:
        await replay(club, view, handle, lambda *_: None)
    assert "does not clear table 'tally'," in caplog.text


@on_sqlite
async def test_a_total_in_a_table_of_which_the_view_was_not_told_is_reported(club, caplog):
    async with club.view(TALLY), club.view(*CLASSES) as view:
        await replay(club, view, lambda _, rows: rows.write(COUNT, id="all", now=""), lambda *_: None)
    assert "does not clear table 'tally'," in caplog.text


class Customer:
    __slots__ = ("itself", "orders")

    def __init__(self):
        self.itself, self.orders = self, 0


@on_sqlite
@pytest.mark.parametrize("is_from_another_stream", [True, False])
async def test_a_total_in_an_object_is_reported(club, caplog, is_from_another_stream):
    def handle(record, view):
        view["ana"].orders += 1

    target = InMemory(dict if is_from_another_stream else lambda: {"ana": Customer()})
    target.view["ana"] = Customer()
    await replay(club, target, handle, lambda *_: None)
    assert (target.view["ana"].orders, caplog.text.count("on_replay does not clear")) == (6, 1)


@on_sqlite
@pytest.mark.parametrize("way", ["shared part", "attribute"])
async def test_a_trial_does_not_empty_the_view_that_functions_reach_in_another_way(club, caplog, way):
    shared = Counter()
    target = InMemory(lambda: Sales(shared) if way == "shared part" else Sales())

    def handle(record, view):
        view.by_stream[record.stream_id] += 1

    await replay(club, target, handle, lambda stream_id, _: target.view.by_stream.pop(stream_id, None))
    assert target.view.by_stream == {"a": 2, "b": 2}
    assert "on_replay" not in caplog.text


@dataclass
class Listed:
    names: list[str]


@on_sqlite
async def test_a_trial_does_not_change_a_list_that_the_view_took_from_an_event(club):
    projection = Projection("list", club.journal, target := InMemory(dict))
    projection.on(Listed)(lambda record, view: view.update(a=record.data.names))
    projection.on(Step)(lambda _, view: view["a"].append("step"))
    projection.on_replay(lambda _, view: view.clear())
    for writer, event in (("ana", Listed([])), ("ben", Step(1))):
        stream = club.journal.replicated_event_stream("a", Listed | Step, replica_id=writer, follows="observed")
        await stream.persist(event)
    await projection.catch_up()
    assert target.view == {"a": ["step"]}
