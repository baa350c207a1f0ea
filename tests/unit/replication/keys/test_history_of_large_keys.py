"""A step on a large key compares copies, and keeps the rules of an update."""

import pytest

from crdts import LWWMap, ORMap
from crdts.undo import cells
from replication import KeyHistory, Node

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def assigning(name, **fields):
    return lambda board: board.update(name, LWWMap, lambda card: card.update(fields))


@pytest.fixture
async def keys(tmp_path):
    async with Node.open(tmp_path / "board.db", replica_id="office") as node:
        fill = [assigning(f"card-{number}", tags=["old"]) for number in range(150)]
        await node.replicator.update("board", ORMap, lambda board: [each(board) for each in fill])
        yield node.replicator


@pytest.mark.slow
async def test_a_step_reads_few_cells_and_changes_no_earlier_value(keys, monkeypatch):
    history, first, read, cell = KeyHistory(keys, "board", ORMap), await keys.get("board", ORMap), [], cells._cell
    start = first.value
    monkeypatch.setattr(cells, "_cell", lambda value, key: read.append(key) or cell(value, key))

    await history.update(assigning("card-1", tags=["new"]))
    await keys.update("board", ORMap, assigning("card-1", votes=1))
    assert await history.undo()

    assert (await keys.get("board", ORMap)).value == start | {"card-1": {"tags": ["old"], "votes": 1}}
    assert first.value == start
    assert 0 < len(read) < 20


async def test_a_step_that_changes_a_list_without_storing_it_is_refused(keys):
    history = KeyHistory(keys, "board", ORMap)
    await history.update(assigning("card-2", votes=1))

    with pytest.raises(TypeError, match="the change is not stored"):
        await history.update(lambda board: board["card-1"]["tags"].append("new"))
