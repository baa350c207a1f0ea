"""How often a usual request goes to another thread and back. Each crossing costs several turns of a busy event loop."""

from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from itertools import count

import aiosqlite
import pytest
from anyio import to_thread

from calliope import Journal
from calliope.domain import Decider, Projection, Repository, SqlView
from calliope.domain.views.engines.sqlite_driver import FIRST_ROWS
from calliope.stores.lanes.commit_lane import CommitLane
from calliope.stores.lanes.read_lane import ReadLane
from crdts import GCounter
from replication import Node
from replication.records import Records

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

TABLE = "CREATE TABLE IF NOT EXISTS total (amount INTEGER)"
NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < :last) SELECT i FROM n"

Request = Callable[[], Awaitable[object]]


@dataclass
class Added:
    amount: int


@pytest.fixture
def crossings(monkeypatch: pytest.MonkeyPatch):
    """Return the crossings of a request by their kind. It is the least of some runs, to leave out background work."""
    made = Counter[str]()

    def watch(owner: object, name: str, kind: str) -> None:
        real = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given, **named: made.update([kind]) or real(*given, **named))

    watch(CommitLane, "submit", "write")
    watch(ReadLane, "submit", "read")
    watch(aiosqlite.Connection, "_execute", "view")
    watch(to_thread, "run_sync", "thread")

    async def of(request: Request) -> dict[str, int]:
        runs = []
        for _ in range(8):
            made.clear()
            await request()
            runs.append(made.copy())
        return dict(min(runs, key=Counter.total))

    return of


async def test_events_and_commands(tmp_path, crossings):
    async with Journal.open(tmp_path / "shop.db") as journal:
        stream, ids = journal.event_stream("old", Added), map(str, count())
        accounts = Repository(journal, Decider(0, lambda amount, _: Added(amount), lambda total, _: total + 1), Added)
        assert await crossings(lambda: stream.persist(Added(1))) == {"write": 1}
        assert await crossings(lambda: stream.query().run_collect()) == {"read": 1}
        assert await crossings(lambda: accounts.execute("known", 1)) == {"write": 1}
        # The second read asks whether the id was closed.
        assert await crossings(lambda: accounts.execute(next(ids), 1)) == {"read": 2, "write": 1}


@pytest.mark.slow
async def test_a_command_with_its_view(tmp_path, crossings):
    async with Journal.open(tmp_path / "shop.db") as journal, SqlView(tmp_path / "view.db", TABLE) as view:
        accounts = Repository(journal, Decider(0, lambda amount, _: Added(amount), lambda total, _: total + 1), Added)
        totals = Projection("totals", journal, view)
        totals.on(Added)(lambda record, rows: rows.write("INSERT INTO total VALUES (:n)", n=record.data.amount))

        async def request() -> None:
            await totals.wait_for((await accounts.execute("known", 1)).position)

        async with totals.running():
            # The batch reads its offset, writes its rows, saves its offset, and commits.
            assert await crossings(request) == {"write": 1, "view": 4}


@pytest.mark.parametrize(("rows", "expected"), [(1, 1), (FIRST_ROWS - 1, 1), (FIRST_ROWS, 2), (10 * FIRST_ROWS, 2)])
async def test_a_fetch(tmp_path, crossings, rows, expected):
    async with SqlView(tmp_path / "view.db", TABLE) as view:

        async def request() -> None:
            found = await view.fetch(f"SELECT * FROM ({NUMBERS})", last=rows)
            assert [number for (number,) in found] == [*range(1, rows + 1)]

        assert await crossings(request) == {"view": expected}


async def test_keys_and_records(tmp_path, crossings):
    async with (
        Node.open(tmp_path / "node.db", replica_id="a") as node,
        Records.open(node, tmp_path / "index.db") as records,
    ):
        items = await records.collection("items", Added)

        async def insert_and_find() -> None:
            await items.insert(Added(1))
            await items.find(limit=10)

        assert await crossings(lambda: node.replicator.update("visits", GCounter, GCounter.increment)) == {"write": 1}
        assert await crossings(insert_and_find) == {"write": 1, "thread": 2}
