"""An edit of a list stores moves as moves."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdts import RGA
from replication.records.lists import change_list
from tests.unit.replication.records.devices import Inspection, Part

LISTS = st.lists(st.integers(0, 7), max_size=9)


@pytest.mark.slow
@given(LISTS, LISTS, LISTS)
def test_a_list_becomes_what_it_is_changed_to(first, second, third):
    items, before = RGA("anna"), []
    for after in (first, second, third):
        change_list(items, before, after)
        assert items.value == after
        before = after


@pytest.mark.slow
@given(st.permutations(range(6)), st.permutations(range(6)), st.sets(st.integers(0, 5)))
def test_concurrent_orders_lose_and_double_no_item(annas, bens, deleted):
    anna, start = RGA("anna"), [*range(6)]
    change_list(anna, [], start)
    ben = anna.copy("ben")
    change_list(anna, start, annas)
    change_list(ben, start, [item for item in bens if item not in deleted])
    anna.merge(ben)
    assert len(anna) == len(set(anna))
    assert set(anna) >= set(start) - deleted


@pytest.mark.slow
@pytest.mark.anyio
async def test_two_devices_that_sort_a_list_end_with_it_sorted(both):
    mill = await both.anna.things.insert(Inspection("Mill", parts=[*map(Part, "dbeac")]))
    await both.meet()
    async with both.anna.things.edit(mill) as annas, both.ben.things.edit(mill) as bens:
        for record in (annas, bens):
            record.parts.sort(key=lambda part: part.name)
    await both.meet()
    for device in (both.anna, both.ben):
        assert (await device.things.get(mill)).parts == [*map(Part, "abcde")]
