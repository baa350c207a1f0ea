"""Trees and formatted texts over HTTP."""

import pytest

from crdts import RichText, Text, Tree
from tests.unit.replication.http_api.http_nodes import api
from tests.unit.replication.http_api.responses import next_changes

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


def formatted(method, *arguments):
    return {"type": "RichText", "method": method, "arguments": arguments}


async def test_a_tree_is_changed_by_the_names_of_its_methods():
    async with api() as berlin:
        for node in ("now", "paint", "old"):
            await berlin.do("board", "Tree", "add", node)
        await berlin.do("board", "crdts.Tree", "move", "paint", "now", 0)
        await berlin.do("board", "Tree", "update", "paint", formatted("set", "Paint"))
        assert (await berlin.do("board", "Tree", "delete", "old"))["type"] == "Tree"
        rows = [
            {"id": "now", "parent": None, "value": None},
            {"id": "paint", "parent": "now", "value": [{"insert": "Paint"}]},
        ]
        assert await berlin.get("/keys/board", type="Tree") == {"key": "board", "type": "Tree", "value": rows}


async def test_a_formatted_text_takes_marks_and_deltas_also_in_utf_16_units():
    async with api() as berlin:
        await berlin.do("note", "RichText", "set", "😀 one 😀 two")
        await berlin.do("note", "RichText", "mark", 3, 6, "link", "/one", False, offsets="utf-16")
        await berlin.do("note", "RichText", "insert", 6, "!", offsets="utf-16")
        delta = [{"retain": 8}, {"delete": 3}, {"retain": 3, "attributes": {"note": 1}}]
        await berlin.do("note", "RichText", "apply_delta", delta, ["note"], offsets="utf-16")
        await berlin.do("note", "RichText", "insert", 10, ".")
        assert await berlin.value("note") == [
            {"insert": "😀 "},
            {"insert": "one", "attributes": {"link": "/one"}},
            {"insert": "! "},
            {"insert": "two", "attributes": {"note": 1}},
            {"insert": "."},
        ]


@pytest.mark.parametrize(
    ("crdt_type", "method", "arguments", "reason"),
    [
        ("Tree", "move", ["a", None], "there is no node 'a'"),
        ("Tree", "add", [7], "is a str, not 7"),
        ("Tree", "add", ["a", {"b": 1}], "Tree.add"),
        ("Tree", "update", ["a"], 'takes a node and an operation: ["node"'),
        ("RichText", "mark", [0, 1, "bold"], "RichText.mark"),
        ("RichText", "mark", [0, 1, "bold", True, "no"], "true or false"),
        ("RichText", "apply_delta", [{"ops": []}], "a list of steps"),
        ("RichText", "apply_delta", [[7]], "not 7"),
        ("RichText", "apply_delta", [], "cannot take these 0 arguments"),
    ],
)
async def test_an_invalid_operation_gets_an_error_and_changes_nothing(crdt_type, method, arguments, reason):
    async with api() as berlin:
        refused = await berlin.do("key", crdt_type, method, *arguments, offsets="utf-16", status=400)
        assert reason in refused["error"]
        assert await berlin.get("/keys") == {"keys": [], "next": None}


async def test_a_deletion_is_refused_if_its_index_names_another_character_than_was_read():
    async with api() as berlin:
        await berlin.do("board", "Tree", "add", "card")
        await berlin.do("board", "Tree", "update", "card", formatted("set", "tea"))
        await berlin.value("board")
        await berlin.do("board", "Tree", "update", "card", formatted("insert", 3, " bags"))
        await berlin.do("board", "Tree", "update", "card", formatted("delete", 0))
        await berlin.do("board", "Tree", "update", "card", formatted("delete", 0), status=409)


@pytest.mark.slow
async def test_a_feed_counts_changes_of_a_text_in_a_tree_in_utf_16_units():
    def begin(tree):
        tree.add("card")
        tree.update("card", Text, lambda text: text.set("😀 tea"))

    def change(tree):
        tree.update("card", Text, lambda text: text.insert(2, "green "))
        tree.add("note", "card")
        tree.update("note", RichText, lambda text: text.set("hot"))

    async with api() as berlin:
        await berlin.node.replicator.update("board", Tree, begin)
        async with berlin.client.get("/updates?offsets=utf-16") as response:
            await next_changes(response)
            await berlin.node.replicator.update("board", Tree, change)
            assert await next_changes(response) == [
                [["children", "card", 0], [], ["note"]],
                [["values"], {}, {"note": [{"insert": "hot"}]}],
                [["values", "card", 3], "", "green "],
            ]


@pytest.mark.slow
async def test_the_web_page_lists_a_tree_and_its_changes():
    async with api() as berlin:
        await berlin.do("board", "Tree", "add", "card")
        await berlin.do("board", "Tree", "update", "card", formatted("set", "tea"))
        rows = [{"id": "card", "parent": None, "value": [{"insert": "tea"}]}]
        assert (await berlin.get("/ui/data/keys"))["keys"] == [{"key": "board", "type": "Tree", "value": rows}]
        changes = (await berlin.get("/ui/data/key", name="board"))["changes"]
        assert [change["type"] for change in changes] == ["add", "change"]
