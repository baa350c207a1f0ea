"""A process dies between a handler and the offset; each event is still handled exactly once."""

import sqlite3
from contextlib import closing

import pytest

from calliope import Journal
from tests.helpers.forking import ForkServer
from tests.integration.domain.projecting import CRASHED, Counted

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
def project():
    """A function that runs the program and returns its exit status."""

    def run(journal, view, crash_at):
        with program.start(journal, view, crash_at) as process:
            return process.wait()

    with ForkServer("tests.integration.domain.projecting") as program:
        yield run


@pytest.mark.soak
async def test_a_process_that_dies_in_a_batch_leaves_view_and_offset_together(tmp_path, project):
    journal_path, view_path = tmp_path / "journal.db", tmp_path / "view.db"
    async with Journal.open(journal_path) as journal:
        await journal.event_stream("a", Counted).persist([Counted(n) for n in range(40)])

    rows = []
    for crash_at in (1, 9, 13, 7):  # the first call; in the middle of a batch; just before its commit
        assert project(journal_path, view_path, crash_at) == CRASHED
        with closing(sqlite3.connect(view_path)) as connection:
            rows.append([n for (n,) in connection.execute("SELECT n FROM number ORDER BY id")])
            offset = connection.execute("SELECT sum(position) FROM calliope_projection").fetchone()[0] or 0
        assert offset == len(rows[-1])
    assert rows == [list(range(length)) for length in (0, 7, 14, 14)]

    assert project(journal_path, view_path, 0) == 0
    with closing(sqlite3.connect(view_path)) as connection:
        assert [n for (n,) in connection.execute("SELECT n FROM number ORDER BY id")] == list(range(40))
