"""Lists whose items have no ids: which items are the same, and where new ones go."""

from itertools import product

import pytest

from crdts import Json
from tests.unit.crdts.documents.writers import by_form, concurrently, merged, two_replicas


@pytest.mark.parametrize(
    ("stored", "shown", "wanted"),
    [
        ([10.0, 12.5, 20.0], [10, 12.5, 20], [11, 12.5, 20]),
        ([10.0, 12.5, 20.0], [10, 12.5, 20], [12.5, 20]),
        ([10.0, 12.5, 20.0], [10, 12.5, 20], [20, 10, 12.5]),
        ([[1.0, 2.0], [3.0, 4.0]], [[1, 2], [3, 4]], [[1, 2], [3, 5]]),
        ([{"x": 1.0}, {"x": 2.0}], [{"x": 1}, {"x": 2}], [{"x": 2}]),
        ([{"id": 1.0, "a": "x"}], [{"id": 1, "a": "x"}], [{"id": 1, "a": "y"}]),
        ([-0.0, "a", float("inf")], [0, "a", float("inf")], ["a"]),
        ([2.0**60, "a", 1e300], [1152921504606847000, "a", 1e300], ["a"]),
    ],
)
def test_the_edit_of_a_browser_is_stored_although_it_returns_whole_floats_as_ints(stored, shown, wanted):
    document = Json("server")
    document.set(stored)
    document.set(wanted, was=shown)
    assert document.value == wanted


def test_true_is_not_the_item_one_and_a_change_to_a_float_is_stored():
    document = Json("server")
    document.set([True, "a", 1])
    document.set([1.0], was=[1])
    assert repr(document.value) == "[True, 'a', 1.0]"


@pytest.mark.slow
@pytest.mark.parametrize("save", [concurrently, by_form])
def test_steps_keep_their_order_whichever_of_them_two_writers_reword(save):
    start = [*"abcd"]
    for writers in product("-12", repeat=len(start)):
        first, later, wanted = (
            [step + writer * (writer in chosen) for step, writer in zip(start, writers, strict=True)]
            for chosen in ("1", "2", "12")
        )
        assert save(start, first, later) == wanted


FORMS = {  # a capital letter rewords the small one
    "around a removed step": ("ac", "a12b34c", "a1234c"),
    "between reworded steps": ("ABC", "1a2b3c4", "1A2B3C4"),
    "after a split step": ("12bc", "a3bc", "123bc"),
    "after an inserted step": ("1a2bc", "ABc", "1A2Bc"),
    "after a step that both reword": ("1bc", "2Bc", "12Bc"),
    "after a step that was moved away": ("bca", "aBc", "Bca"),
    "before an appended step": ("abc1", "abC", "abC1"),
    "a move behind a reworded step": ("Abc", "acb", "Acb"),
}


@pytest.mark.parametrize(("first", "form", "wanted"), FORMS.values(), ids=FORMS)
def test_a_stale_form_puts_its_steps_where_it_showed_them(first, form, wanted):
    assert by_form([*"abc"], [*first], [*form]) == [*wanted]


@pytest.mark.parametrize(("was", "new", "wanted"), [("cde", "c1de", "abC1Defg"), ("bcd", "bc1d", "abC1Defg")])
def test_an_excerpt_inserts_between_reworded_steps(was, new, wanted):
    document = Json("office")
    document.set([*"abCDefg"])
    document.set([*new], was=[*was])
    assert document.value == [*wanted]


@pytest.mark.parametrize("save", [concurrently, by_form])
@pytest.mark.parametrize("unticked", [False, None])
def test_ticks_stay_on_their_days(save, unticked):
    start = [unticked, True, unticked]
    for first, later in product(product([unticked, True], repeat=3), repeat=2):
        wanted = [one if other is old else other for old, one, other in zip(start, first, later, strict=True)]
        assert save(start, first, later) == wanted


def test_a_score_changes_in_place_also_to_the_old_score_of_its_neighbour():
    assert concurrently([3, 4, 9], [4, 5, 9], [3, 6, 9]) == [4, 6, 9]


# Each test below fails with a cleverer guess of which items are the same.


@pytest.mark.parametrize(
    ("start", "first", "later"),
    [
        ({"day": 1}, {"drink": "tea"}, {"drink": "tea"}),
        ({"items": [[8, 9]]}, [11, 12], [15, 17]),
        ({"items": [{"done": False}]}, {"done": False, "id": "a"}, {"done": False, "id": "b"}),
    ],
)
def test_two_additions_both_stay(start, first, later):
    assert concurrently(start, {"items": [first]}, {"items": [later]})["items"] in ([first, later], [later, first])


def test_a_list_that_is_added_again_gets_no_late_edit_of_the_removed_one():
    fresh = {"checks": [{"part": "brakes", "done": False}]}
    office, phone = two_replicas({"van": 7})
    phone.apply(office.set(fresh))
    office.set({})
    office.set(fresh)
    phone.set({"checks": [{"part": "brakes", "done": True}]})
    assert merged(office, phone) == fresh


def test_an_edit_stays_if_another_device_gives_the_same_id_by_removing_and_adding():
    laptop, phone = two_replicas([{"done": False}])
    laptop.set([])
    for device in (laptop, phone):
        device.set([{"done": False, "id": 1}])
    phone.set([{"done": True, "id": 1}])
    assert merged(laptop, phone) == [{"done": True, "id": 1}]
