"""`part`: a CRDT inside a map or list, for reading and for cursors. It never shows a stale value."""

import copy
import operator
import pickle

import pytest

from crdts import RGA, BoundedCounter, CrdtError, LWWMap, ORList, ORMap, ORSet, PNCounter, Text
from replication import Node


def typing(words, index=0):
    return lambda text: text.insert(index, words)


def note_with(words):
    note = ORMap("ana")
    note.update("body", Text, typing(words))
    return note


def list_of(*texts):
    items = ORList("ana")
    for words in texts:
        items.append(Text, typing(words))
    return items


def test_a_cursor_in_a_nested_text_follows_its_character_on_another_replica():
    notes = ORList("ana")
    notes.append(ORMap, lambda note: note.update("body", Text, typing("hello world")))
    cursor, other = notes.part(0).part("body").cursor(5), notes.copy("ben")
    other.update(0, ORMap, lambda note: note.update("body", Text, typing("oh, ")))
    assert other.part(index=0).part(key="body").index_of(cursor) == 9


@pytest.mark.parametrize("change", ["update", "apply", "merge", "concurrent merge", "reload"])
def test_a_part_and_its_methods_stay_current_after_a_copy_and_a_change(change):
    note = note_with("world")
    body = note.part("body")
    index_of, cursor, earlier, other = body.index_of, body.cursor(1), note.copy(), note.copy("ben")
    operation = other.update("body", Text, typing("oh, "))
    if change == "update":
        note.update("body", Text, typing("oh, "))
    elif change == "apply":
        note.apply(operation)
    elif change == "reload":
        note.reload(other)
    else:
        if change == "concurrent merge":
            note.update("likes", PNCounter, PNCounter.increment)
        note.merge(other)
    assert (body.value, str(body), f"{body}", len(body), index_of(cursor)) == (*["oh, world"] * 3, 9, 5)
    assert earlier.part("body").value == "world"


def test_the_keys_and_items_of_a_part_stay_current():
    board = ORMap("ana")
    board.update("card", LWWMap, lambda card: card.assign("a", 1))
    card = board.part("card")
    keys, items = card.keys(), card.items()
    board.copy()
    board.update("card", LWWMap, lambda card: card.assign("b", 2))
    assert (list(keys), dict(items), dict(card)) == (["a", "b"], {"a": 1, "b": 2}, {"a": 1, "b": 2})


def test_a_part_is_read_like_its_type():
    board = ORMap("ana")
    board.update("tags", ORSet, lambda tags: tags.add("x"))
    board.update("steps", RGA, lambda steps: steps.extend([1, 2]))
    board.update("seats", BoundedCounter, lambda seats: seats.increment(3))
    tags, steps = board.part("tags"), board.part("steps")
    assert isinstance(tags, ORSet)
    assert "x" in tags
    assert tags == board.copy().part("tags")
    assert (tags | {"y"}, {"x", "y"} - tags, tags <= {"x"}) == ({"x", "y"}, {"y"}, True)
    assert (steps[-1], list(reversed(steps)), repr(steps)) == (2, [2, 1], "<RGA: [1, 2]>")
    assert (board.part("seats").rights(), board.copy("ben").part("seats").rights()) == (3, 0)
    assert not hasattr(tags, "cursor")


@pytest.mark.parametrize(
    "change",
    [
        lambda board: board.part("body").insert(0, "x"),
        lambda board: board.part("body").clear(),
        lambda board: board.part("likes").increment(),
        lambda board: operator.ior(board.part("tags"), {"y"}),
        lambda board: operator.setitem(board.part("fields"), "a", 2),
        lambda board: board.part("items").update(0, Text, typing("x")),
        lambda board: board.part("items").part(0).delete(0),
    ],
)
def test_a_part_refuses_changes(change):
    board = note_with("words")
    board.update("likes", PNCounter, PNCounter.increment)
    board.update("tags", ORSet, lambda tags: tags.add("x"))
    board.update("fields", LWWMap, lambda fields: fields.assign("a", 1))
    board.update("items", ORList, lambda items: items.append(Text, typing("one")))
    before = board.to_bytes()
    with pytest.raises(CrdtError, match="can be changed only by the function"):
        change(board)
    assert board.to_bytes() == before


def test_a_missing_part_is_refused():
    with pytest.raises(KeyError, match="title"):
        note_with("words").part("title")
    with pytest.raises(IndexError, match="cannot read at 1"):
        list_of("one").part(1)


def test_a_part_raises_while_its_key_is_missing_or_has_another_type():
    note = note_with("words")
    body = note.part("body")
    note.remove("body")
    with pytest.raises(CrdtError, match="no longer in its map or list"):
        len(body)
    note.update("body", PNCounter, PNCounter.increment)
    assert repr(body) == "<this Text is no longer in its map or list>"
    note.remove("body")
    note.update("body", Text, typing("again"))
    assert body.value == "again"


def test_a_part_of_a_list_stays_with_its_item_until_that_is_deleted():
    items = list_of("one", "two")
    last, other = items.part(-1), items.copy("ben")
    items.move(1, 0)
    items.update(0, Text, typing("!", 3))
    assert last.value == "two!"
    items.apply(other.delete(1))  # the concurrent update leaves the item's value behind
    with pytest.raises(CrdtError, match="no longer in its map or list"):
        str(last)


def test_an_update_function_finds_cursors_but_makes_none():
    note = note_with("world")
    cursor = note.part("body").cursor(1)
    note.update("body", Text, lambda text: text.insert(note.part("body").index_of(cursor), "-"))
    assert note["body"] == "w-orld"
    for make in (lambda text: text.cursor(0), lambda _: note.part("body").cursor(0)):
        with pytest.raises(CrdtError, match="only through `part` of the outermost value"):
            note.update("body", Text, make)


def test_a_part_of_the_argument_of_an_update_function_ends_with_that_function():
    notes, kept = ORList("ana"), []
    notes.append(ORMap, lambda note: note.update("body", Text, typing("words")))

    def append(note):
        kept.extend([note, note.part("body")])
        note.update("body", Text, lambda text: text.insert(len(note.part("body")), "!"))

    notes.update(0, ORMap, append)
    note, body = kept
    assert notes[0] == {"body": "words!"}
    with pytest.raises(CrdtError, match="only in the update function"):
        str(body)
    with pytest.raises(CrdtError, match="call `part` on the outermost value"):
        note.part("body")


@pytest.mark.parametrize("clone", [copy.copy, copy.deepcopy, lambda value: pickle.loads(pickle.dumps(value))])
def test_a_part_can_be_cloned(clone):
    assert clone(list_of("one").part(0)).value == "one"


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
class TestOnANode:
    async def test_a_cursor_needs_submitted_characters(self):
        async with Node.open("memory://", replica_id="a") as node:
            keys = node.replicator
            note = await keys.get("note", ORMap)
            note.update("body", Text, typing("milk"))
            body = note.part("body")
            with pytest.raises(CrdtError, match="no lasting identity"):
                body.cursor(2)
            await keys.update("note", ORMap, lambda note: note.update("title", Text, typing("Buy")))
            await keys.update("note", note)
            assert (await keys.get("note", ORMap)).part("body").index_of(body.cursor(2)) == 2

    async def test_a_part_of_a_new_item_does_not_show_the_item_that_got_its_number(self):
        async with Node.open("memory://", replica_id="a") as node:
            keys = node.replicator
            await keys.update("items", ORList, lambda items: items.append(Text, typing("old")))
            items = await keys.get("items", ORList)
            items.append(Text, typing("mine"))
            old, mine = items.part(0), items.part(1)
            await keys.update("items", ORList, lambda items: items.append(Text, typing("of another task")))
            await keys.update("items", items)
            assert old.value == "old"
            with pytest.raises(CrdtError, match="call `part` again"):
                str(mine)

    async def test_a_changed_list_from_a_part_is_found(self):
        async with Node.open("memory://", replica_id="a") as node:
            keys = node.replicator
            await keys.update("board", ORMap, lambda board: board.update("c", LWWMap, lambda c: c.assign("tags", [])))
            board = await keys.get("board", ORMap)
            board.part("c")["tags"].append("lost")
            with pytest.raises(TypeError, match="was changed"):
                await keys.update("board", board)
