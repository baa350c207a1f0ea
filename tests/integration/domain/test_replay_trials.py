"""A function of `on_replay` that leaves a total behind is reported, and the trial changes no view."""

from collections import Counter
from dataclasses import dataclass, field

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
