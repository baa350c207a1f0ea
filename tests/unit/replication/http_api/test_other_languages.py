"""Clients that have only HTTP: they follow a text in UTF-16 units, and take over the rights of a removed replica."""

import pytest

from crdts import LWWRegister, ORMap, Text
from tests.unit.replication.http_api.http_nodes import api, two_apis
from tests.unit.replication.http_api.responses import next_changes

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.mark.slow
async def test_a_feed_counts_changes_of_texts_in_utf_16_units():
    def write(title, edit):
        def change(page):
            page.update("title", LWWRegister, lambda register: register.assign(title))
            page.update("body", Text, edit)

        return berlin.node.replicator.update("page", ORMap, change)

    async with api() as berlin:
        await write("😀", lambda text: text.set("😀 the first 🎉🎉 sentence, and 😀 the second one"))
        async with berlin.client.get("/updates?offsets=utf-16") as response:
            await next_changes(response)
            await write("🎉", lambda text: (text.insert(len(text.value), "🎈"), text.delete(12, 2)))
            changes = await next_changes(response)
    assert sorted(changes) == [[["body", 13], "🎉🎉", ""], [["body", 49], "", "🎈"], [["title"], "😀", "🎉"]]


async def test_a_feed_refuses_unknown_offsets():
    async with api() as berlin, berlin.client.get("/updates?offsets=bytes") as response:
        assert response.status == 400
        assert "characters or utf-16, not 'bytes'" in await response.text()


async def test_the_rights_of_a_removed_replica_are_taken_over():
    async with two_apis() as (berlin, lisbon):
        await lisbon.do("stock", "BoundedCounter", "increment", 10, replicas=2)
        await berlin.node.remove(lisbon.node.replica_id)
        await berlin.do("stock", "BoundedCounter", "take_over", lisbon.node.replica_id)
        await berlin.do("stock", "BoundedCounter", "decrement", 4)
        assert await berlin.value("stock") == 6
