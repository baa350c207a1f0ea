"""flat_map: streams that share something lose no elements, and a long one lets other tasks run."""

import sqlite3
from contextlib import closing
from itertools import groupby

import anyio
import pytest

from calliope.flow import Source
from calliope.flow.operators import pace

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("form", ["plain", "async", "source", "map", "buffer", "retry"])
async def test_queries_can_share_a_cursor(form):
    with closing(sqlite3.connect(":memory:")) as database:
        cursor, numbers = database.cursor(), Source.of(1, 2, 3)

        def query(number):
            return cursor.execute("VALUES (?), (?)", [number, -number])

        async def query_later(number):
            return query(number)

        rows = {
            "plain": numbers.flat_map(query),
            "async": numbers.flat_map(query_later),
            "source": numbers.flat_map(lambda number: Source.from_iterable(query(number))),
            "map": numbers.map(query).flat_map(lambda rows: rows),
            "buffer": numbers.buffer(3).flat_map(query),
            "retry": numbers.flat_map(query).retry(),
        }[form]
        assert await rows.run_collect() == [(1,), (-1,), (2,), (-2,), (3,), (-3,)]


@pytest.mark.parametrize("read", [list, iter])
async def test_a_group_of_itertools_is_read_before_the_next_begins(read):
    groups = Source.from_iterable(groupby(range(2000), lambda number: number // 3))
    assert await groups.flat_map(lambda pair: read(pair[1])).run_collect() == [*range(2000)]


@pytest.mark.parametrize("stage", ["map", "flat_map"])
async def test_stop_iteration_in_a_function_is_no_end(stage):
    seen = []
    source = getattr(Source.of([[1]], [], [[3]]), stage)(lambda each: next(iter(each)))
    with pytest.raises(RuntimeError, match="StopIteration"):
        await source.flat_map(lambda each: each if stage == "map" else [each]).run_for_each(seen.append)
    assert seen == [1]


@pytest.mark.parametrize("stream_count", [1, 200])
async def test_long_streams_can_be_cancelled(monkeypatch, stream_count):
    monkeypatch.setattr(pace, "SLICE_SECONDS", 0)
    monkeypatch.setattr(pace._pace, "due", 0.0)
    read = []

    def rows(_path):
        scope.cancel()
        for number in range(102_400 // stream_count):
            read.append(number)
            yield number

    with anyio.CancelScope() as scope:
        await Source.from_iterable(range(stream_count)).flat_map(rows).run_drain()
    assert 0 < len(read) <= 1024
