"""Two writers add an item with one id. The very same item is there once; items that differ keep the lists of both."""

import pytest

from tests.unit.crdts.documents.writers import by_form, concurrently, merged, two_replicas

PIPE = {
    "id": "pipe",
    "line": [[9.5, 48.25], [9.5, 48.25]],
    "more": {"tags": ["a", "a"], "joints": [{"id": 1, "at": [2]}]},
}


def holding(*items):
    return {"items": [*items]}


@pytest.mark.parametrize("start", [holding(), {"name": "map"}])
@pytest.mark.parametrize("save", [concurrently, by_form])
def test_the_very_same_item_keeps_its_shape_whatever_the_order_of_its_keys(start, save):
    turned = dict(reversed(PIPE.items()))
    assert save(start, start | holding(PIPE), start | holding(turned)) == start | holding(PIPE)


def test_items_that_differ_keep_both_lists_and_do_not_interleave_them():
    first, later = [*"tea-and-cake"], [*"soup-and-tea"]
    [bill] = concurrently(holding(), holding({"id": 4, "orders": first}), holding({"id": 4, "orders": later}))["items"]
    assert bill["orders"] in (first + later, later + first)


def test_equal_lists_both_stay_if_their_items_differ_elsewhere_or_have_no_id():
    ada, ben = ({"id": 4, "by": name, "orders": ["tea"]} for name in ("Ada", "Ben"))
    assert concurrently(holding(), holding(ada), holding(ben))["items"][0]["orders"] == ["tea", "tea"]
    assert concurrently(holding(), holding(["tea"]), holding(["tea"])) == holding(["tea"], ["tea"])


def test_what_each_writer_adds_to_the_same_item_later_stays():
    ana, ben = two_replicas(holding())
    for writer in (ana, ben):
        writer.set(holding({"id": 4, "orders": ["tea"]}))
        writer.set(holding({"id": 4, "orders": ["tea", "cake"]}))
    assert merged(ana, ben) == holding({"id": 4, "orders": ["tea", "cake", "cake"]})


def test_an_item_can_be_removed_and_added_again_and_twice():
    ana, ben = two_replicas(holding())
    for items in ([PIPE], [], [PIPE], [PIPE, PIPE]):
        ana.set(holding(*items))
        assert merged(ana, ben) == holding(*items)
