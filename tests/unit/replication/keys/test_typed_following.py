"""`updates`, `wait_until` and `part` take the class of the value, as `get` does."""

import pytest

from crdts import GCounter, ORList, ORMap, ORSet, PNCounter, Text, Tree
from replication import EndOfPresent, KeyTypeError, Node

on_asyncio = pytest.mark.event_loops("asyncio")


@pytest.mark.anyio
@on_asyncio
async def test_following_a_key_checks_the_named_type():
    async with Node.open("memory://", replica_id="a") as node:
        keys = node.replicator
        await keys.update("cart", ORSet, lambda cart: cart.add("tea"))

        update, end = await keys.updates("cart", ORSet[str], end_of_present=True).take(2).run_collect()
        assert (update.value.value, end) == ({"tea"}, EndOfPresent())
        assert "tea" in await keys.wait_until("cart", len, crdt_type=ORSet)
        for wrong in (keys.updates("cart", Text), keys.updates(prefix="c", crdt_type=Text)):
            with pytest.raises(KeyTypeError, match="'cart' holds a ORSet, not a Text"):
                await wrong.run_first()
        with pytest.raises(KeyTypeError):
            await keys.wait_until("cart", len, crdt_type=Text)
        with pytest.raises(TypeError, match="crdt_type=ORSet"):
            await keys.wait_until("cart", ORSet, len)
        with pytest.raises(TypeError, match="crdt_type=ORSet"):
            await keys.wait_until("cart", len, ORSet)
        with pytest.raises(TypeError, match="not 'ORSet'"):
            keys.updates("cart", "ORSet")


@pytest.mark.anyio
@on_asyncio
async def test_a_deleted_key_of_another_type_is_an_empty_value():
    async with Node.open("memory://", replica_id="a") as node:
        keys = node.replicator
        await keys.update("note", Text, lambda text: text.insert(0, "Hi"))
        await keys.delete("note")
        assert (await keys.wait_until("note", lambda _: True, 60, crdt_type=GCounter)).value == 0
        update = await keys.updates("note", GCounter).run_first()
        assert (update.value.value, update.is_deleted) == (0, True)


def test_part_checks_the_named_type_at_each_depth():
    board = ORMap("a")
    board.update("cards", ORList, lambda cards: cards.insert(0, PNCounter, PNCounter.increment))
    board.update("outline", Tree, lambda tree: (tree.add("top"), tree.update("top", Text, lambda text: text.set("Hi"))))
    assert board.part("cards", ORList).part(index=0, crdt_type=PNCounter).value == 1
    assert board.part("outline", Tree[str]).part("top", Text).value == "Hi"
    with pytest.raises(TypeError, match="the part 0 is a PNCounter, not a Text"):
        board.part("cards").part(0, Text)
    with pytest.raises(TypeError, match="must be a CRDT class"):
        board.part("cards", list)
