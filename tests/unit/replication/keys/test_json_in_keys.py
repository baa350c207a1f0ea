"""Documents under the keys of a replicator, and over HTTP."""

import pytest

from crdts import Json, ORMap
from crdts.json_document.document import SET_BYTES_MAX
from replication import KeyHistory
from tests.unit.replication.http_api.http_nodes import api
from tests.unit.replication.keys.replicators import exchange, running, two_replicas

pytestmark = pytest.mark.anyio

START = {"editor": {"size": 12}, "notes": "one two", "plugins": ["git"]}


def begin(document):
    document.set(START, text=["notes"])


async def test_a_value_from_get_keeps_the_changes_of_others_and_earlier_values_can_be_read():
    async with two_replicas() as (a, b):
        await a.replicator.update("doc", Json, begin)
        await exchange(a, b)
        first, held = await a.replicator.get("doc", Json), await a.replicator.get("doc", Json)
        await a.replicator.update("doc", Json, lambda doc: doc.set(doc.value | {"notes": "zero one two"}))
        await b.replicator.update("doc", Json, lambda doc: doc.set({"editor": {"size": 14}}, was={"editor": {}}))
        data = held.value
        data["notes"] += " three"
        data["plugins"].append("maps")
        held.set(data)
        await a.replicator.update("doc", held)
        await exchange(a, b)
        await exchange(b, a)
        wanted = {"editor": {"size": 14}, "notes": "zero one two three", "plugins": ["git", "maps"]}
        assert [(await each.replicator.get("doc", Json)).value for each in (a, b)] == [wanted, wanted]
        assert (await a.replicator.get_past("doc", Json, first.version)).value == START


async def test_a_change_of_a_key_is_undone_and_redone():
    async with running() as a:
        await a.replicator.update("doc", Json, begin)
        history = KeyHistory(a.replicator, "doc", Json)
        await history.update(lambda doc: doc.set({"editor": {"size": 14}}))
        await history.undo()
        assert (await a.replicator.get("doc", Json)).value == START
        await history.redo()
        assert (await a.replicator.get("doc", Json)).value == {"editor": {"size": 14}}


def saving_another_copy(document):
    document.value["editor"]["size"] = 14
    document.set(document.value)


def changing_after_the_save(document):
    data = document.value
    document.set(data)
    data["plugins"].append("maps")


def saving_an_excerpt_without_the_change(document):
    document.value["editor"]["size"] = 14
    document.set({"other": 1}, was={})


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize(
    "change",
    [
        lambda document: document.value["plugins"].append("maps"),
        lambda document: document.value | {"new": 1},
        lambda _: ["a list"],
        saving_another_copy,
        changing_after_the_save,
        saving_an_excerpt_without_the_change,
    ],
)
async def test_an_edit_that_is_not_stored_is_refused(change, is_nested):
    def update(function):
        if is_nested:
            return a.replicator.update("doc", ORMap, lambda outer: outer.update("k", Json, function))
        return a.replicator.update("doc", Json, function)

    async with running() as a:
        await update(begin)
        with pytest.raises(Exception, match=r"(not|never) stored.*call set") as refusal:
            await update(change)
        assert refusal.type is TypeError


async def test_correct_ways_to_save_are_not_refused():
    def as_a_form(document):
        old, new = document.value, document.value
        new["editor"]["size"] += 1
        document.set(new, was=old)

    def in_excerpts(document):
        data = document.value
        data["editor"]["size"] += 1
        document.set({"editor": data["editor"]}, was={"editor": {}})
        document.set({"new": 1}, was={})

    async with running() as a:
        for change in (begin, as_a_form, in_excerpts, lambda document: document.value):
            await a.replicator.update("doc", Json, change)
        assert (await a.replicator.get("doc", Json)).value == START | {"editor": {"size": 14}, "new": 1}


@pytest.mark.parametrize("key", ["plain", "notes"])
async def test_changes_that_do_not_fit_one_operation_are_refused_but_a_large_document_grows_in_steps(key):
    lines = ["é" * (SET_BYTES_MAX // 5) + f"{number}\n" for number in range(3)]
    async with running() as a:
        held = await a.replicator.get("doc", Json)
        with pytest.raises(ValueError, match=f"at most {SET_BYTES_MAX} bytes.*in several updates"):
            held.set({key: "".join(lines)}, text=["notes"])
        with pytest.raises(ValueError, match=f"at most {SET_BYTES_MAX} bytes.*in several updates"):
            await a.replicator.update("doc", Json, lambda doc: doc.set({key: "".join(lines)}, text=["notes"]))
        assert not held.version
        for count in (1, 2, 3):
            wanted = {key: "".join(lines[:count]) if key == "notes" else lines[:count]}
            held.set(wanted, text=["notes"])
            await a.replicator.update("doc", held)
        assert (await a.replicator.get("doc", Json)).value == wanted


@pytest.mark.event_loops("asyncio")
async def test_a_document_is_saved_over_http_with_an_earlier_value_and_the_keys_of_texts():
    async with api() as berlin:
        await berlin.do("doc", "Json", "set", START, None, ["notes"])
        await berlin.do("doc", "Json", "set", START | {"notes": "zero one two"})
        await berlin.do("doc", "Json", "set", START | {"notes": "one two three"}, START)
        refusal = await berlin.do("doc", "Json", "set", {}, None, "notes", status=400)
        assert "`text` is a list of keys" in refusal["error"]
        wanted = START | {"notes": "zero one two three"}
        assert await berlin.get("/keys/doc") == {"key": "doc", "type": "Json", "value": wanted}


@pytest.mark.event_loops("asyncio")
async def test_a_browser_names_atomic_keys_and_edits_a_list_of_whole_floats():
    shown = {"prices": [10, 12.5], "window": [1, 2]}
    async with api() as berlin:
        await berlin.do("doc", "Json", "set", shown | {"prices": [10.0, 12.5]}, None, [], ["window"])
        await berlin.do("doc", "Json", "set", shown | {"window": [5, 2]}, shown)
        await berlin.do("doc", "Json", "set", {"prices": [12.5], "window": [1, 7]}, shown)
        assert (await berlin.get("/keys/doc"))["value"] == {"prices": [12.5], "window": [1, 7]}


@pytest.mark.parametrize(
    "change",
    [lambda row: row.update(n=True), lambda row: row.update(m=row.pop("n")), lambda row: row["list"].append(1)],
)
async def test_a_change_of_one_item_among_many_is_refused_if_it_comes_after_the_save(change):
    async with running() as a:
        held, rows = await a.replicator.get("doc", Json), [{"list": [], "n": 1} for _ in range(40)]
        held.set(rows)
        await a.replicator.update("doc", held)
        change(rows[20])
        with pytest.raises(TypeError, match="changed afterwards"):
            await a.replicator.update("doc", held)
