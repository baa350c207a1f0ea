"""An insertion into a value from `get` keeps its place although its neighbours are deleted before it is submitted."""

import pytest

from crdts import RGA, ORList, ORMap, Text
from tests.unit.replication.keys.forgetting import cluster, settle
from tests.unit.replication.keys.replicators import send

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def in_list(items, change):
    return items.update(0, Text, change) if len(items) else items.append(Text, change)


PLACES = {
    Text: (lambda text, change: change(text), lambda value: value),
    ORMap: (lambda note, change: note.update("title", Text, change), lambda value: value["title"]),
    ORList: (in_list, lambda value: value[0]),
}


@pytest.mark.parametrize("has_written", [False, True])
@pytest.mark.parametrize("is_tidied_first", [False, True])
@pytest.mark.parametrize("crdt_type", PLACES)
async def test_insertions_into_deleted_text_keep_their_place_and_order(crdt_type, is_tidied_first, has_written):
    edit, text_of = PLACES[crdt_type]
    async with cluster("ab") as (a, b):

        async def change(replica, function):
            await replica.replicator.update("k", crdt_type, lambda value: edit(value, function))
            await send(replica.store, (a if replica is b else b).store)

        await change(a, lambda text: text.insert(0, "one four"))
        await change(b, lambda text: text.insert(4, "two three "))
        held = await a.replicator.get("k", crdt_type)
        await change(b, lambda text: text.delete(4, 10))
        if has_written:
            await change(a, lambda text: (text.insert(0, "!"), text.delete(0, 1)))
        await settle(b)
        if is_tidied_first:
            await send(b.store, a.store)
        for index, letter in ((10, "Y"), (6, "X"), (14, "Z")):
            edit(held, lambda text, index=index, letter=letter: text.insert(index, letter))
        await a.replicator.update("k", held)
        await send(a.store, b.store)
        await send(b.store, a.store)
        for replica in (a, b):
            assert text_of((await replica.replicator.get("k", crdt_type)).value) == "one XYZfour"


async def test_an_item_that_is_moved_between_deleted_items_stays_near_them():
    async with cluster("ab") as (a, b):
        await a.replicator.update("k", RGA, lambda items: [items.append(item) for item in "ade"])
        await send(a.store, b.store)
        await b.replicator.update("k", RGA, lambda items: (items.insert(1, "b"), items.insert(2, "c")))
        await send(b.store, a.store)
        held = await a.replicator.get("k", RGA)
        await b.replicator.update("k", RGA, lambda items: (items.delete(1), items.delete(1)))
        await settle(b)
        await send(b.store, a.store)
        held.move(4, 2)
        await a.replicator.update("k", held)
        assert held.value == ["a", "e", "d"]
