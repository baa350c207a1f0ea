"""An insertion lands where its writer put it, although the version has lost the writers that older clocks counted."""

import anyio
import pytest

from crdts import GCounter, ORMap, Text
from replication.http_api.keys.observed import version_of
from tests.unit.replication.keys.forgetting import cluster, settle
from tests.unit.replication.keys.replicators import send
from tests.unit.replication.keys.writers.old_forgetting import forget

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def in_text(index, text):
    return lambda value: value.insert(index, text)


def in_map(index, text):
    return lambda value: value.update("title", Text, in_text(index, text))


def count_a_visit(value):
    value.update("visits", GCounter, GCounter.increment)


async def outlive_a_deletion(a, b, c, crdt_type=Text, insert=in_text):
    """Leave only "[]" in a key. Its clock counts twenty operations of a writer that is forgotten."""
    for _ in range(20):  # a map without a text is forgotten, and can get one from a concurrent update
        await c.replicator.update("k", crdt_type, insert(0, "x") if crdt_type is Text else count_a_visit)
    await send(c.store, a.store)
    await a.replicator.update("k", crdt_type, crdt_type.clear)
    await send(a.store, b.store)
    await b.replicator.update("k", crdt_type, insert(0, "[]"))
    if crdt_type is Text:  # only 0.2.4 forgot a text
        await forget(a, c)
    else:
        await send(a.store, c.store)
        await settle(c)
        await send(c.store, a.store)
        await settle(a)
    await send(b.store, a.store)
    await send(a.store, b.store)
    assert list((await b.replicator.get("k", crdt_type)).version) == ["b~01"]


@pytest.mark.parametrize(("crdt_type", "insert"), [(Text, in_text), (ORMap, in_map)])
@pytest.mark.parametrize("is_on_copy", [False, True])
async def test_insertions_land_between_older_elements(crdt_type, insert, is_on_copy):
    async with cluster("abc") as (a, b, c):
        await outlive_a_deletion(a, b, c, crdt_type, insert)
        for index, (writer, reader) in enumerate([(b, a), (a, b), (b, a)], 1):
            if is_on_copy:
                value = await writer.replicator.get("k", crdt_type)
                insert(index, str(index))(value)
                await writer.replicator.update("k", value)
                assert value == await writer.replicator.get("k", crdt_type)
            else:
                await writer.replicator.update("k", crdt_type, insert(index, str(index)))
            await send(writer.store, reader.store)
        ours, theirs = await a.replicator.get("k", crdt_type), await b.replicator.get("k", crdt_type)
        assert ours == theirs
        assert ours.value in ("[123]", {"title": "[123]"})


async def test_updates_that_share_a_commit_land_between_older_elements():
    async with cluster("abc") as (a, b, c):
        await outlive_a_deletion(a, b, c)
        async with anyio.create_task_group() as tasks:
            for digit in "321":
                tasks.start_soon(b.replicator.update, "k", Text, in_text(1, digit))
        assert (await b.replicator.get("k", Text)).value == "[123]"


async def test_the_version_that_an_update_sees_names_the_current_value():
    async with cluster("abc") as (a, b, c):
        await outlive_a_deletion(a, b, c)
        seen = []
        await b.replicator.update("k", Text, lambda text: seen.append(text.copy()))
        assert version_of(seen[0]) == version_of(await b.replicator.get("k", Text))
        assert (await b.replicator.get_past("k", Text, seen[0].version)).value == "[]"
