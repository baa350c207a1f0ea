"""Lists of CRDTs: each change is one operation, and what is deleted is gone."""

import pytest

from crdts import (
    RGA,
    GCounter,
    LWWMap,
    LWWRegister,
    MalformedOperationError,
    Operation,
    ORList,
    ORMap,
    Text,
    UpdateInterruptedError,
)


def writing(text):
    return lambda item: item.set(text)


def todo(replica_id="a"):
    items = ORList(replica_id)
    for text in ("bread", "milk", "salt"):
        items.append(Text, writing(text))
    return items


def synced(*lists):
    for one in lists:
        for other in lists:
            one.merge(other)
    assert all(one == lists[0] for one in lists)
    return lists[0].value


def test_items_can_be_of_any_type():
    items = ORList("a")
    items.append(GCounter, lambda counter: counter.increment(5))
    items.insert(0, LWWMap, lambda fields: (fields.assign("title", "x"), fields.assign("done", False)))
    items.append(ORList, lambda inner: inner.append(Text, writing("deep")))
    items.append(ORMap, lambda inner: inner.update("list", RGA, lambda rga: rga.append(1)))
    items.append(GCounter, lambda counter: None)
    assert items.value == [{"title": "x", "done": False}, 5, ["deep"], {"list": [1]}, 0]
    assert (len(items), items[1], list(items)) == (5, 5, items.value)
    assert ORList.from_bytes(items.to_bytes(), "b").value == items.value
    assert items.version == {"a": 5}


def test_concurrent_changes_of_an_item_merge():
    one = todo()
    other = one.copy("b")
    one.update(0, Text, writing("brown bread"))
    other.update(0, Text, writing("bread!"))
    other.insert(0, LWWRegister, lambda register: register.assign("insulin"))
    assert synced(one, other) == ["insulin", "brown bread!", "milk", "salt"]


def test_an_item_that_two_replicas_move_is_there_once():
    one = todo()
    other = one.copy("b")
    one.move(0, 2)
    other.move(0, 1)
    assert sorted(synced(one, other)) == ["bread", "milk", "salt"]


@pytest.mark.parametrize("change", [lambda items: items.move(0, 2), lambda items: items.update(0, Text, writing("x"))])
def test_a_deleted_item_is_gone_and_leaves_nothing_behind(change):
    one = todo()
    other = one.copy("b")
    one.delete(0)
    change(other)
    assert synced(one, other) == ["milk", "salt"]
    one.insert(1, Text, writing("oil"))
    assert one.value == ["milk", "oil", "salt"]
    assert len(one._part("i")) == len(one._part("o")) == 3
    assert synced(one, other) == ["milk", "oil", "salt"]


def test_tasks_that_change_copies_give_items_different_names():
    items = todo()
    copy, operations = items.copy(), []
    copy.listen(operations.append)
    copy.append(Text, writing("from the copy"))
    copy.update(3, Text, writing("changed in the copy"))
    copy.move(3, 0)
    copy.delete(1)
    items.append(Text, writing("here"))
    items.adopt(operations)
    assert sorted(items.value) == ["changed in the copy", "here", "milk", "salt"]
    assert synced(items, ORList("b")) == items.value


def test_an_interrupted_change_stands_as_far_as_it_went():
    items, other = todo(), ORList("b")
    other.merge(items)

    def fail(item):
        item.insert(0, "half")
        raise RuntimeError("no")

    with pytest.raises(UpdateInterruptedError) as caught:
        items.insert(0, Text, fail)
    assert other.apply(caught.value.operation)
    assert items.value == other.value == ["half", "bread", "milk", "salt"]

    before = items.copy()
    with pytest.raises(ZeroDivisionError):
        items.insert(0, Text, lambda item: 1 / 0)
    with pytest.raises(TypeError, match="is a Text, not a GCounter"):
        items.update(0, GCounter, lambda counter: counter.increment())
    for wrong in (lambda: items.delete(4), lambda: items.move(0, 4), lambda: items.insert(5, Text, writing("x"))):
        with pytest.raises(IndexError):
            wrong()
    assert items == before


@pytest.mark.parametrize(
    "argument",
    [None, (), (("remove", "o"),), (("update", ("x", "RGA", ())),), (("update", ("o", "Text", ())),), (("update", 1),)],
)
def test_malformed_operations_are_refused(argument):
    with pytest.raises(MalformedOperationError):
        ORList("b").apply(Operation("a", 1, ORList("b").version, "ORList", "change", argument))


def test_an_item_is_found_without_listing_all_items(monkeypatch):
    items = todo()
    monkeypatch.delattr(RGA, "_stored")
    items.update(1, Text, writing("oat milk"))
    items.move(0, 2)
    items.delete(1)
    assert (len(items), items[0], items[-1], items.part(1).value) == (2, "oat milk", "bread", "bread")


@pytest.mark.parametrize("change", [lambda items: items.move(0, 1), lambda items: items.delete(0)])
def test_each_index_finds_its_item_after_a_move_that_was_concurrent(change):
    ours = todo()
    theirs = ours.copy("b")
    ours.move(0, 2)
    change(theirs)
    ours.merge(theirs)
    assert [ours[index] for index in range(len(ours))] == ours.value
