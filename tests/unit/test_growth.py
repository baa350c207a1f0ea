"""The cost of an operation does not grow with the size of something else. The table is in `tests/growth/table.py`."""

from contextlib import closing

import anyio.to_thread
import apsw
import pytest

from tests.growth.rows import Row
from tests.growth.table import ROWS

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("row", [row for row in ROWS if row.quick], ids=lambda row: row.name)
def test_a_cost_does_not_grow(row):
    row.check(row.quick)


@pytest.mark.soak
@pytest.mark.release_check
@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.name)
def test_a_cost_does_not_grow_up_to_a_large_size(row):
    row.check(row.full)


async def calls_for_each(bench, size):
    with bench.counting("operation"):
        for number in range(size):
            abs(number)


async def calls_in_a_worker(bench, size):
    with bench.counting("operation"):
        await anyio.to_thread.run_sync(lambda: [abs(number) for number in range(10 * size)])


async def steps_for_each(bench, size):
    with closing(apsw.Connection(":memory:")) as connection, bench.counting("operation"):
        connection.execute(
            "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) SELECT max(i) FROM n", [size]
        ).fetchall()


async def bytes_for_each(bench, size):
    kept = []
    with bench.memory("operation"):
        kept.append(bytes(200 * size))


@pytest.mark.parametrize(
    ("story", "unit"),
    [(calls_for_each, "calls"), (calls_in_a_worker, "calls"), (steps_for_each, "steps"), (bytes_for_each, "bytes")],
)
def test_a_cost_that_grows_fails_its_row(story, unit):
    with pytest.raises(AssertionError, match=rf"operation: .* {unit}, allowed is 2 times"):
        Row("linear", story, None, (100, 1_000)).check((100, 1_000))
