"""The rules by which copies share the values inside maps and lists; random stories are in `test_shared_values.py`."""

import copy
import pickle
from concurrent.futures import ThreadPoolExecutor

import pytest

from crdts import RGA, EWFlag, LWWMap, ORList, ORMap, PNCounter, Text
from crdts.across_types.copy_changes import changes_between_copies
from crdts.elements.copies import check_stored, watch
from crdts.maps.map_entries import held_at
from tests.property.sharing_stories import Pins, memory_of

CLONES = [copy.deepcopy, lambda value: pickle.loads(pickle.dumps(value))]


def tag(card):
    card.assign("tags", ["new"])


def board_of(*names):
    board = ORMap("a")
    for name in names:
        board.update(name, LWWMap, tag)
    return board


def test_a_change_copies_only_the_entry_that_it_touches():
    board = board_of("one", "two")
    earlier = board.copy()
    board.update("one", LWWMap, lambda card: card.assign("tags", []))
    assert held_at(board, "two") is held_at(earlier, "two")
    assert (earlier["one"], board["one"]) == ({"tags": ["new"]}, {"tags": []})


def test_reading_a_watched_copy_duplicates_no_dictionary():
    board = board_of("one", "two")
    value = board.copy()
    watch(value)
    assert value["one"] == {"tags": ["new"]}
    assert value._entries is board._entries


def test_values_of_an_application_are_not_shared():
    board = ORMap("a")
    board.update("row", ORMap, lambda row: row.update("cell", Pins, Pins.pin))
    board.copy().copy()["row"]["cell"].append("spoilt")
    assert board.value == {"row": {"cell": [True]}}


def test_encoding_a_shared_text_does_not_change_it():
    notes = ORMap("a")
    notes.update("note", Text, lambda text: text.insert(0, "words"))
    notes.stabilize(notes.version)
    text = held_at(notes.copy(), "note")
    before = memory_of(text)
    notes.to_bytes()  # a checkpoint does this in a thread
    assert memory_of(text) == before


@pytest.mark.parametrize("read", [lambda board: board["one"], lambda board: board.value["one"]])
def test_a_thread_reads_and_changes_its_copy_during_an_update_of_the_original(read):
    board = board_of("one")
    earlier = board.copy()

    def use_the_copy():
        read(earlier)["tags"].append("spoilt")
        earlier.update("one", LWWMap, lambda card: card.assign("title", "mine"))

    def wait_for_the_thread(flag):
        with ThreadPoolExecutor(1) as threads:
            threads.submit(use_the_copy).result()
        assert not board._clock.table.copies

    board.update("busy", EWFlag, wait_for_the_thread)
    assert (board["one"], earlier["one"]) == ({"tags": ["new"]}, {"tags": ["new"], "title": "mine"})


@pytest.mark.parametrize("crdt_type", [ORMap, ORList])
@pytest.mark.parametrize("is_changed", [False, True])
def test_a_changed_list_of_a_watched_value_is_found_after_the_value_was_copied(crdt_type, is_changed):
    original = crdt_type("a")
    (original.update if crdt_type is ORMap else original.insert)(0, LWWMap, tag)
    value = original.copy()
    watch(value)
    if is_changed:
        value.update(0, LWWMap, lambda card: None)
    tags = value[0]["tags"]
    value.copy()
    assert value.value[0] == {"tags": ["new"]}
    tags.append("lost")
    with pytest.raises(TypeError, match=r"a copy of value\[0\]\['tags'\] was changed"):
        check_stored(value)


def test_a_comparison_notices_a_key_that_took_the_place_of_another():
    board = board_of("one", "two")
    earlier = board.copy()
    board.remove("two")
    board.update("three", PNCounter, PNCounter.increment)
    assert changes_between_copies(earlier, board) == (((), {"two": {"tags": ["new"]}}, {"three": 1}),)


@pytest.mark.parametrize("clone", CLONES)
def test_a_copy_of_a_map_can_be_cloned_although_its_original_has_a_listener(clone):
    board = board_of("one")
    board.listen(lambda operation: None)
    cloned = clone(board.copy())
    cloned.update("one", LWWMap, LWWMap.clear)
    assert (cloned.value, board.value) == ({"one": {}}, {"one": {"tags": ["new"]}})


@pytest.mark.parametrize("clone", CLONES)
def test_an_unused_copy_of_a_text_can_be_cloned(clone):
    text = Text("a")
    text.insert(0, "word " * 100)
    cloned = clone(text.copy())
    cloned.insert(0, "a ")
    assert (cloned.value, text.value) == ("a " + "word " * 100, "word " * 100)


def test_an_unused_copy_of_a_list_keeps_its_items_and_moves():
    items = RGA("a")
    items.extend(range(100))
    items.move(0, 99)
    earlier, data = items.copy(), items.to_bytes()
    items.move(99, 50)
    items.delete(0)
    assert earlier.copy().value == [*range(1, 100), 0]
    assert earlier.to_bytes() == data
