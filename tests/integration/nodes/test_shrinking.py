"""Real nodes do not tidy a state that may be a restored backup."""

import shutil
from pathlib import Path

import anyio
import pytest

from crdts import Text
from replication import Node
from replication.core.members.recalled import decode_held
from replication.core.stability import HELD
from replication.keys.writes.tidying import Tidying
from replication.transports.memory import MemoryNetwork
from tests.helpers.marks import reboot
from tests.integration.nodes.forgetting import node_on
from tests.integration.nodes.replicas_on_servers import PATIENCE_SECONDS, replica_store_of, same

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def network():
    async with MemoryNetwork() as network:
        yield network


async def test_a_restored_replica_does_not_reorder_a_text_by_tidying_its_old_state(
    network, tmp_path: Path, monkeypatch
):
    async def edit(node: Node, change) -> None:
        await node.replicator.update("note", Text, change)

    async def until_stable(*nodes: Node) -> None:
        await same(nodes)
        with anyio.fail_after(PATIENCE_SECONDS):
            for node in nodes:
                store = replica_store_of(node)
                while not await recalls_all(store):  # noqa: ASYNC110 - a fact has no event
                    await anyio.sleep(0.02)
                await node.replicator.checkpoint()

    def both() -> tuple[Node, Node]:
        return node_on(network, tmp_path / "c" / "db", "c"), node_on(network, tmp_path / "a" / "db", "a", "c")

    for name in "ac":
        (tmp_path / name).mkdir()
    async with node_on(network, tmp_path / "c" / "db", "c", "absent") as c:
        await edit(c, lambda note: (note.insert(0, "a"), note.insert(0, "c")))
    async with node_on(network, tmp_path / "a" / "db", "a", "absent") as a:
        await edit(a, lambda note: (note.insert(0, "b"), note.insert(1, "d"), note.insert(1, "e")))
    with monkeypatch.context() as patch:
        patch.setattr(Tidying, "_is_due", lambda *_: False)  # the backup is taken before the tidy
        c, a = both()
        async with c, a:
            await same([a, c])
            await edit(a, lambda note: note.delete(4, 1))
            await until_stable(a, c)
        shutil.copytree(tmp_path / "a", tmp_path / "backup")
    c, a = both()
    with monkeypatch.context() as patch:
        patch.setattr(Tidying, "run", lambda _: anyio.sleep_forever())  # they tidy when they close
        async with c, a:
            await edit(c, lambda note: note.delete(1, 2))
            await until_stable(a, c)
    shutil.rmtree(tmp_path / "a")
    (tmp_path / "backup").rename(tmp_path / "a")
    reboot()
    async with node_on(network, tmp_path / "a" / "db", "a") as a:
        await a.replicator.get("note", Text)
    c, a = both()
    async with c, a:
        await same([a, c])
        assert [(await node.replicator.get("note", Text)).value for node in (a, c)] == ["ce", "ce"]


async def recalls_all(store) -> bool:
    """Return whether a journal has stored that the other members hold all of its entries."""
    fact = (await store.remembered()).get(HELD)
    return fact is not None and all(held.vector.descends(store.vector) for held in decode_held(fact).values())
