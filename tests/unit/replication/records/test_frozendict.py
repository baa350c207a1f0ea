"""A `frozendict` in a record is stored, found and merged as a `dict` is."""

from dataclasses import field, make_dataclass
from datetime import datetime, timedelta, timezone

import pytest

from replication.records.shape import Shape
from tests.unit.replication.records.devices import alone

NEW_YEAR = datetime(2027, 1, 1, 0, 30, tzinfo=timezone(timedelta(hours=2)))


def shelf_with(mapping, item=int):
    return make_dataclass("Shelf", [("stock", mapping[str, item], field(default_factory=mapping))])


def test_a_field_can_change_from_one_mapping_to_the_other():
    old, new = Shape(shelf_with(dict)), Shape(shelf_with(frozendict))
    assert [each._replace(hint=None) for each in new.fields] == [each._replace(hint=None) for each in old.fields]
    assert new.read({})[0].stock == frozendict()
    assert old.made_from(new.checked(new.kind(frozendict(tea=3)))).stock == {"tea": 3}


def test_a_value_that_would_read_back_differently_is_refused():
    shape = Shape(shelf_with(frozendict, object))
    with pytest.raises(ValueError, match=r"stock\['opened'\]"):
        shape.checked(shape.kind(frozendict(opened=NEW_YEAR)))


@pytest.mark.anyio
@pytest.mark.slow
async def test_entries_merge_and_are_found(tmp_path):
    shelf = shelf_with(frozendict, datetime)
    async with alone(tmp_path, shelf) as (_, _, shelves):
        await shelves.insert(shelf(), id="top")
        for product in ("tea", "rice"):
            await shelves.replace("top", shelf(frozendict({product: NEW_YEAR})), was=shelf())
        [found] = (await shelves.find("stock ->> 'tea' IS NOT NULL")).values()
    assert type(found.stock) is frozendict
    assert {product: at.isoformat() for product, at in found.stock.items()} == dict.fromkeys(
        ["tea", "rice"], NEW_YEAR.isoformat()
    )
