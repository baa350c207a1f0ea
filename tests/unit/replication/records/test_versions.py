"""Old and new versions of a class work side by side, and a bad record stops nothing."""

from dataclasses import dataclass, field, make_dataclass
from datetime import date
from enum import Enum, auto
from typing import Annotated
from uuid import uuid4

import pydantic
import pytest

from crdts import RGA, GCounter, LWWMap, ORMap, PNCounter, Text
from replication.records import StoredAs, UnreadableRecordError
from tests.unit.replication.records.devices import Inspection, alone, key_of, pair

pytestmark = pytest.mark.anyio


@dataclass(unsafe_hash=True)
class OldPart:
    name: str


@dataclass(unsafe_hash=True)
class NewPart:
    name: str
    count: int = 0


@dataclass
class Old:
    site: str
    main: OldPart | None = None
    parts: list[OldPart] = field(default_factory=list)
    by_name: dict[str, list[OldPart]] = field(default_factory=dict)
    spares: set[OldPart] = field(default_factory=set)


@dataclass
class New:
    place: Annotated[str, StoredAs("site")]
    main: NewPart | None = None
    parts: list[NewPart] = field(default_factory=list)
    by_name: dict[str, list[NewPart]] = field(default_factory=dict)
    spares: set[NewPart] = field(default_factory=set)
    level: int = 1
    notes: Annotated[str, Text] = ""


def new() -> New:
    a, b, c = (NewPart(name, count) for count, name in enumerate("abc", 1))
    return New("Mill", a, [a, b, c], {"k": [a, b]}, {a, b, c}, 7, "Hi")


@pytest.mark.slow
async def test_an_old_class_keeps_unknown_fields_at_any_depth(tmp_path):
    async with pair(tmp_path, New, Old) as both:
        record_id = await both.anna.things.insert(new())
        await both.meet()
        async with both.ben.things.edit(record_id) as old:
            old.site, old.main = "Dam", OldPart("other")
            for part in (*old.parts, old.by_name["k"][1]):
                part.name = part.name.upper()
            old.parts.reverse()
            old.by_name["moved"] = [old.parts.pop(0)]
            old.spares.remove(OldPart("b"))
        await both.meet()
        assert await both.anna.things.get(record_id) == New(
            "Dam",
            NewPart("other", 1),
            [NewPart("B", 2), NewPart("A", 1)],
            {"k": [NewPart("a", 1), NewPart("B", 2)], "moved": [NewPart("C", 3)]},
            {NewPart("a", 1), NewPart("c", 3)},
            7,
            "Hi",
        )


@pytest.mark.slow
async def test_an_old_class_cannot_replace_an_item_that_has_unknown_fields(tmp_path):
    async with pair(tmp_path, New, Old) as both:
        record_id = await both.anna.things.insert(new())
        await both.meet()
        with pytest.raises(ValueError, match="Change the item in place"):
            async with both.ben.things.edit(record_id) as old:
                old.parts[0] = OldPart("other")
        was = await both.ben.things.get(record_id)
        await both.ben.things.replace(record_id, Old("Dam", was.main, was.parts[1:], was.by_name, was.spares), was=was)
        await both.meet()
        expected = new()
        expected.place, expected.parts = "Dam", expected.parts[1:]
        assert await both.anna.things.get(record_id) == expected


@pytest.mark.slow
async def test_an_old_class_keeps_elements_of_a_set_that_look_equal_to_it(tmp_path):
    async with pair(tmp_path, New, Old) as both:
        record_id = await both.anna.things.insert(New("Mill", spares={NewPart("a", 1), NewPart("a", 2)}))
        await both.meet()
        async with both.ben.things.edit(record_id) as old:
            old.spares.add(OldPart("b"))
        await both.meet()
        assert (await both.anna.things.get(record_id)).spares == {NewPart("a", 1), NewPart("a", 2), NewPart("b")}


@pytest.mark.slow
async def test_a_new_class_writes_no_default_that_an_edit_left_alone(tmp_path):
    async with pair(tmp_path, New, Old) as both:
        record_id = await both.ben.things.insert(Old("Mill", parts=[OldPart("a")]))
        await both.meet()
        async with both.anna.things.edit(record_id) as record:
            record.parts.append(NewPart("b", 2))
        assert await both.anna.things.find("level = 1") == {record_id: record}
        stored = (await both.anna.node.replicator.get(key_of(record_id), ORMap)).value
        assert stored == {
            "": {"": 1, "site": "Mill", "main": None},
            "parts": [('{"name":"a"}',), ('{"count":2,"name":"b"}',)],
        }


@pytest.mark.slow
async def test_a_new_class_can_submit_a_form_of_a_record_that_lacks_its_added_field(tmp_path):
    async with alone(tmp_path, Old) as device:
        record_id = await device.things.insert(Old("Mill", OldPart("a")))
    async with alone(tmp_path, New) as device:
        await device.things.replace(record_id, New("Dam", NewPart("a")), was=New("Mill", NewPart("a")))
        async with device.things.edit(record_id) as record:
            record.level, record.main = 1, NewPart("b")
        assert await device.things.get(record_id) == New("Dam", NewPart("b"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hint", "factory", "is_readable"),
    [
        (date, date.today, False),
        (str, lambda: uuid4().hex, False),
        (tuple[int, ...], tuple, True),
        (NewPart, lambda: NewPart("a"), True),
    ],
)
async def test_an_added_field_needs_a_default_on_which_replicas_agree(tmp_path, hint, factory, is_readable):
    added = make_dataclass("Added", [("name", str), ("extra", hint, field(default_factory=factory))])
    holders = [make_dataclass("Holder", [("part", kind)]) for kind in (OldPart, added)]
    async with alone(tmp_path, OldPart) as (_, records, things):
        await things.insert(OldPart("a"))
        await (await records.collection("nested", holders[0])).insert(holders[0](OldPart("a")))
    async with alone(tmp_path, added) as (_, records, things):
        for each in (things, await records.collection("nested", holders[1])):
            assert len(await each.find(skip_unreadable=True)) == is_readable
            assert all("default_factory" in reason for reason in (await each.unreadable()).values())
            assert len(await each.unreadable()) == (not is_readable)


class Sorted(pydantic.BaseModel):
    numbers: Annotated[list[int], pydantic.AfterValidator(sorted)]


@pytest.mark.slow
async def test_a_validator_that_reorders_a_list_misplaces_no_edit(tmp_path):
    async with alone(tmp_path, Sorted) as (node, _, things):
        record_id = await things.insert(Sorted(numbers=[5, 7]))
        await node.replicator.update(
            key_of(record_id), ORMap, lambda m: m.update("numbers", RGA, lambda r: r.append(1))
        )
        async with things.edit(record_id) as record:
            record.numbers.remove(1)
        assert await things.get(record_id) == Sorted(numbers=[5, 7])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "crdt", "change"),
    [
        ("", LWWMap, lambda part: part.assign("due", "soon")),
        ("", LWWMap, lambda part: part.assign("due", date(2027, 1, 1))),
        ("", LWWMap, lambda part: part.remove("site")),
        ("", LWWMap, lambda part: part.assign("notes", "plain")),
        ("site", PNCounter, lambda part: part.increment()),
        ("visits", Text, lambda part: part.set("many")),
        ("checklist", LWWMap, lambda part: part.assign(1, True)),
        ("parts", RGA, lambda part: part.append(())),
        ("parts", RGA, lambda part: part.append(5)),
    ],
)
async def test_a_bad_record_is_listed_until_it_is_replaced(device, name, crdt, change):
    good, bad = await device.things.insert([Inspection("Mill"), Inspection("Dam")])
    await device.node.replicator.update(key_of(bad), ORMap, lambda value: value.update(name, crdt, change))
    assert list(await device.things.find(skip_unreadable=True)) == [good]
    with pytest.raises(UnreadableRecordError) as raised:
        await device.things.get(bad)
    assert await device.things.unreadable() == {bad: raised.value.reason}
    repaired = Inspection("Weir", notes="Hi", visits=1)
    await device.things.replace(bad, repaired)
    assert await device.things.find("id = :id", id=bad) == {bad: repaired}
    assert await device.things.unreadable() == {}


@pytest.mark.slow
@pytest.mark.parametrize("record_id", ["", "a/'b", "242601e4-701f-4902-83c6-688c4a67ff92"])
@pytest.mark.parametrize(
    ("crdt", "change"),
    [
        (GCounter, GCounter.increment),
        (ORMap, lambda value: value.update("", Text, lambda text: text.set("x"))),
        (ORMap, lambda value: value.update("", LWWMap, lambda part: part.assign("", 2))),
    ],
)
async def test_any_other_key_under_the_prefix_is_listed_until_it_is_deleted(device, record_id, crdt, change):
    await device.node.replicator.update(key_of(record_id), crdt, change)
    assert await device.things.find(skip_unreadable=True) == {}
    assert list(await device.things.unreadable()) == [record_id]
    await device.things.delete(record_id)
    assert await device.things.unreadable() == {}


@pytest.mark.slow
async def test_a_validator_that_turns_strict_makes_its_record_unreadable(tmp_path):
    refused = set()

    @dataclass
    class Checked:
        name: str

        def __post_init__(self):
            if self.name in refused:
                raise LookupError(self.name)

    async with alone(tmp_path, Checked) as (_, _, things):
        first, second = await things.insert([Checked("a"), Checked("b")])
        assert list(await things.find(order_by="name", limit=1)) == [first]
        refused.add("a")
        assert list(await things.find(order_by="name", limit=1, skip_unreadable=True)) == [second]
        with pytest.raises(UnreadableRecordError):
            await things.find()
        assert list(await things.find(skip_unreadable=True)) == [second]
        assert list(await things.unreadable()) == [first]


@pytest.mark.slow
async def test_unreadable_records_are_logged_once_after_each_start(tmp_path, caplog):
    async with alone(tmp_path, OldPart) as (_, _, things):
        await things.insert([OldPart("a"), OldPart("b")])
    for count in (1, 2):
        async with alone(tmp_path, removed=["name"]) as (_, _, things):
            assert await things.find(skip_unreadable=True) == await things.find(skip_unreadable=True) == {}
        assert caplog.text.count("things has records that do not fit") == count


@pytest.mark.slow
async def test_an_enum_that_auto_has_numbered_is_read_but_not_written(tmp_path):
    class Explicit(Enum):
        NEW = 1
        PAID = 2

    class Numbered(Enum):
        NEW = auto()
        PAID = auto()

    explicit, order = (make_dataclass("Order", [("status", each)]) for each in (Explicit, Numbered))
    async with alone(tmp_path, explicit) as (_, _, orders):
        await orders.insert(explicit(Explicit.PAID), id="a")
    async with alone(tmp_path, order) as (_, records, orders):
        new, paid = order(Numbered.NEW), order(Numbered.PAID)
        refusal = r"Numbered is numbered by auto\(\).*NEW = 1, PAID = 2"
        with pytest.raises(TypeError, match=refusal):
            await orders.insert(new)
        with pytest.raises(TypeError, match=refusal):
            await orders.insert_many([new])
        with pytest.raises(TypeError, match=refusal):
            await orders.replace("a", new, was=paid)
        with pytest.raises(TypeError, match=refusal):
            async with orders.edit("a") as record:
                record.status = Numbered.NEW
        with pytest.raises(TypeError, match=refusal):
            async with records.transaction() as change:
                await change.insert(orders, new)
        assert await orders.get("a") == paid
        assert await orders.find() == {"a": paid}
