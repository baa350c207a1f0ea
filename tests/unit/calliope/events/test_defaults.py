"""A default stands in for a field of an old event only if that gives a right event."""

# ruff: noqa: UP037 - programs write their types in these forms too

import itertools
import time
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeAliasType, TypeVar
from uuid import UUID, uuid4

import attrs
import pydantic
import pytest
from pydantic.alias_generators import to_camel
from typing_extensions import TypedDict

from calliope import EventDecodingError, Journal, UntypedEvent, event, upcast
from calliope.events.defaults import checking
from calliope.personal import Personal
from tests.unit.calliope.events.classes import (
    ORDERED,
    Made,
    of_attrs,
    of_dataclasses,
    of_msgspec,
    of_pydantic,
)

pytestmark = pytest.mark.anyio

T = TypeVar("T")


@pytest.fixture(params=[*ORDERED, of_attrs])
def make(request):
    return request.param


class Channel(Enum):
    COUNTER = "counter"


async def read_as(event_type, *stored):
    """Return what a class reads from events of earlier code. One by one and as a page, it must be the same."""
    async with Journal.open("memory://") as journal:
        for each in stored:
            await journal.event_stream("sales", type(each)).persist(each)
        sales = journal.event_stream("sales", event_type)
        try:
            read = await sales.query().run_collect()
        except EventDecodingError:
            with pytest.raises(EventDecodingError):
                await sales.query().run_collect()
            raise
        assert await sales.query().run_collect() == read
        return read


class Packed(pydantic.BaseModel):
    parcel: "Parcel"


class Parcel(pydantic.BaseModel):
    weight: int = 0


class TestRenamedField:
    async def test_a_key_that_a_model_keeps_is_none(self):
        def model(name, **fields):
            return pydantic.create_model(name, __config__=pydantic.ConfigDict(extra="allow"), **fields)

        old, new = model("Hook", payment=(str, ...)), model("Hook", payment=(str, ...), note=(str, ""))
        (read,) = await read_as(new, old(payment="p1", campaign="spring"))
        assert (read.campaign, read.note) == ("spring", "")
        stored = model("Sent", hooks=(list[old], ...))(hooks=[old(payment="p1", campaign="spring")])
        assert (await read_as(model("Sent", hooks=(list[new], ...)), stored))[0].hooks == [read]

    async def test_it_is_refused_in_a_model_that_is_defined_later(self):
        with pytest.raises(EventDecodingError, match="'mass' where Parcel has 'weight'"):
            await read_as(Packed, UntypedEvent("Packed", {"parcel": {"mass": 3}}))

    async def test_it_is_refused_with_both_names_and_the_position(self, make):
        before = make("Sold", [("price", int), ("discount", int, 0)])
        after = make("Sold", [("price", int), ("rebate", int, 0)])
        stored = [after(price=1, rebate=2), before(price=9), before(price=9, discount=15)]
        with pytest.raises(EventDecodingError, match=r"position 3 .* 'discount' where Sold has 'rebate'.*StoredAs"):
            await read_as(after, *stored)

    @pytest.mark.parametrize(
        ("hint", "default", "value"),
        [
            (str, "", "a"),
            (float, 0.0, 1.5),
            (bool, False, True),
            (bytes, b"", b"a"),
            (Decimal, Decimal(0), Decimal("1.5")),
            (UUID | None, None, UUID(int=7)),
            (int | None, 5, None),
            (datetime | None, None, datetime(2020, 1, 1, tzinfo=UTC)),
            (date | None, None, date(2020, 1, 1)),
            (Channel | None, None, Channel.COUNTER),
            (Literal["a", "b"], "a", "b"),
            (list[int], Made(list), [1]),
            (tuple[int, ...], (), (1,)),
            (frozenset[int], frozenset(), frozenset({1})),
            (dict[str, int], Made(dict), {"a": 1}),
            (Any, None, 3),
        ],
    )
    async def test_it_is_refused_only_if_a_value_would_be_lost(self, make, hint, default, value):
        before, after = (make("Sold", [(name, hint, default)]) for name in ("old", "new"))
        assert await read_as(after, before()) == [after()]
        with pytest.raises(EventDecodingError, match="'old' where Sold has 'new'"):
            await read_as(after, before(old=value))

    async def test_a_field_that_was_added_later_does_not_hide_it(self, make):
        before = make("Sold", [("price", int), ("discount", int, 0)])
        after = make("Sold", [("price", int), ("rebate", int, 0), ("note", str, "")])
        with pytest.raises(EventDecodingError, match="'rebate'"):
            await read_as(after, before(price=9, discount=1))

    @pytest.mark.parametrize(
        ("hint_of", "wrap"),
        [
            (lambda line: line, lambda line: line),
            (lambda line: line | None, lambda line: line),
            (lambda line: line | int, lambda line: line),
            (lambda line: Annotated[list[line], "note"], lambda line: [line]),
            (lambda line: tuple[int, line], lambda line: (1, line)),
            (lambda line: tuple[line, ...], lambda line: (line,)),
            (lambda line: dict[UUID, list[line]], lambda line: {UUID(int=1): [line]}),
            (lambda line: TypedDict("Lines", {"first": line}), lambda line: {"first": line}),
        ],
    )
    async def test_it_is_refused_in_a_nested_class(self, make, hint_of, wrap):
        old, new = (make("Line", [("item", str), (name, int, 1)]) for name in ("count", "quantity"))
        before, after = (make("Sold", [("lines", hint_of(line))]) for line in (old, new))
        right = after(lines=wrap(new(item="a", quantity=2)))
        assert await read_as(after, right) == [right]
        with pytest.raises(EventDecodingError, match="'count' where Line has 'quantity'"):
            await read_as(after, right, before(lines=wrap(old(item="a", count=2))))

    @pytest.mark.parametrize("shape", ["set", "key", "generic", "inherited", "named tuple", "dataclass in a model"])
    async def test_it_is_refused_in_rarer_places(self, shape):
        @dataclass
        class Box(Generic[T]):
            content: T

        def sold(name):
            line = make_dataclass("Line", [(name, int, 1)], frozen=True)
            heir = make_dataclass("Heir", [], bases=(Box[line],))
            pair = NamedTuple("Pair", [("line", line)])  # noqa: UP014 - as the other classes here
            hint, value = {
                "set": (set[line], {line(2)}),
                "key": (dict[line, int], {line(2): 1}),
                "generic": (Box[line], Box(line(2))),
                "inherited": (heir, heir(line(2))),
                "named tuple": (pair, pair(line(2))),
                "dataclass in a model": (line, line(2)),
            }[shape]
            return (of_pydantic if "model" in shape else of_dataclasses)("Sold", [("part", hint)])(part=value)

        new = sold("quantity")
        assert await read_as(type(new), new) == [new]
        with pytest.raises(EventDecodingError, match="'count' where Line has 'quantity'"):
            await read_as(type(new), sold("count"))

    @pytest.mark.parametrize("library", ["msgspec", "pydantic", "pydantic without a discriminator"])
    async def test_it_is_refused_in_a_member_of_a_union(self, library):
        def sold(name):
            if library == "msgspec":
                card, cash = of_msgspec("Card", [(name, int, 0)], tag=True), of_msgspec("Cash", [], tag=True)
                return of_msgspec("Sold", [("paid", cash | card)])(card(5))
            kinds = [[("kind", Literal[kind], kind)] if library == "pydantic" else [] for kind in ("card", "cash")]
            card, cash = of_pydantic("Card", [*kinds[0], (name, int, 0)]), of_pydantic("Cash", [("a", int), *kinds[1]])
            return of_pydantic("Sold", [("paid", cash | card)])(paid=card(**{name: 5}))

        new = sold("charge")
        assert await read_as(type(new), new) == [new]
        with pytest.raises(EventDecodingError, match="'fee' where Card has 'charge'"):
            await read_as(type(new), sold("fee"))

    @pytest.mark.parametrize("depth", [1, 20])
    async def test_it_is_refused_in_a_class_that_contains_itself(self, depth):
        class Part(pydantic.BaseModel):
            inner: "list[Part]"
            weight: int = 0

        data = {"inner": [], "mass": 3}
        for _ in range(depth):
            data = {"inner": [data], "weight": 1}
        with pytest.raises(EventDecodingError, match="'mass' where Part has 'weight'"):
            await read_as(Part, UntypedEvent("Part", data))

    @pytest.mark.parametrize(
        ("make", "options"),
        [
            (of_msgspec, {"omit_defaults": True}),
            (of_msgspec, {"tag": True, "rename": "upper"}),
            (of_msgspec, {"kw_only": True}),
            (of_dataclasses, {"kw_only": True, "slots": True}),
        ],
    )
    async def test_the_options_of_a_class_do_not_hide_it(self, make, options):
        last = ("seat", int) if "kw_only" in options else ("seat", int, 0)
        before, after = (make("Sold", [("fee", int, 0), (name, int, 0), last], **options) for name in ("old", "new"))
        with pytest.raises(EventDecodingError, match=r"(?i)'old' where Sold has"):
            await read_as(after, before(old=2, seat=1))

    async def test_the_error_shows_no_personal_data(self):
        marked = Annotated[str, Personal("customer")]
        before, after = (make_dataclass("Joined", [("customer", str), (name, marked, "")]) for name in ("old", "new"))
        async with Journal.open("memory://", keys="memory://") as journal:
            await journal.event_stream("club", before).persist(before("17", "ada@example.org"))
            with pytest.raises(EventDecodingError, match="'old' where Joined has 'new'") as raised:
                await journal.event_stream("club", after).query().run_collect()
        assert "ada@" not in str(raised.value)


class TestOtherMixesOfFields:
    @pytest.mark.parametrize(
        ("hint", "default"), [(int, 0), (list[str], Made(list)), (UUID | None, None), (Channel, Channel.COUNTER)]
    )
    async def test_a_removed_text_and_an_added_field_of_another_kind(self, make, hint, default):
        before = make("Sold", [("seat", int), ("clerk", str, "")])
        after = make("Sold", [("seat", int), ("added", hint, default)])
        assert await read_as(after, before(seat=7, clerk="till-2")) == [after(seat=7)]

    @pytest.mark.parametrize("make", ORDERED)
    async def test_a_removed_text_and_a_text_that_was_added_in_another_place(self, make):
        old = make("Sold", [("seat", int), ("clerk", str, ""), ("cents", int, 0)])
        new = make("Sold", [("seat", int), ("cents", int, 0), ("channel", str, "counter")])
        assert await read_as(new, old(seat=1, clerk="till-2", cents=9)) == [new(seat=1, cents=9)]
        assert await read_as(old, new(seat=1, cents=9, channel="web")) == [old(seat=1, cents=9)]

    async def test_a_reader_that_declares_only_some_fields(self, make):
        reader = make("Sold", [("seat", int), ("channel", str, "counter")])
        assert await read_as(reader, UntypedEvent("Sold", {"seat": 7, "show": "a", "clerk": "b"})) == [reader(seat=7)]

    async def test_a_class_that_keeps_the_old_field(self, make):
        both = make("Sold", [("clerk", str, ""), ("channel", str, "counter")])
        stored = [UntypedEvent("Sold", {"clerk": "a"}), UntypedEvent("Sold", {"channel": "web"})]
        assert await read_as(both, *stored) == [both(clerk="a"), both(channel="web")]

    async def test_an_upcaster_may_leave_the_old_name(self, make):
        after = event(version=2)(make("Sold", [("channel", str, "counter"), ("more", list[int], Made(list))]))
        upcast(after, from_version=1)(lambda payload: payload)
        assert await read_as(after, UntypedEvent("Sold", {"clerk": "a"})) == [after()]

    async def test_an_alias_of_pydantic_reads_the_old_name(self):
        class Sold(pydantic.BaseModel):
            rebate: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("rebate", "discount"))

        assert await read_as(Sold, UntypedEvent("Sold", {"discount": 15})) == [Sold(rebate=15)]

    async def test_a_struct_keeps_the_stored_name_of_a_renamed_field(self):
        after = of_msgspec("Sold", [("rebate", int, 0)], rename={"rebate": "discount"})
        assert await read_as(after, UntypedEvent("Sold", {"discount": 15})) == [after(15)]


@dataclass
class Stamp:
    day: date = field(default_factory=date.today)


class TestAddedFactory:
    @pytest.mark.parametrize(
        ("hint", "factory"),
        [
            (UUID, uuid4),
            (str, lambda: uuid4().hex),
            (int, itertools.count().__next__),
            (datetime, datetime.now),
            (datetime, lambda: datetime.now(UTC).replace(microsecond=0)),
            (datetime, lambda: datetime.now(UTC) + timedelta(days=30)),
            (date, date.today),
            (str, lambda: date.today().isoformat()),
            (int, lambda: int(time.time())),
            (int, lambda: int(time.time()) * 1000),
            (Stamp, Stamp),
        ],
    )
    async def test_one_that_varies_is_refused(self, make, hint, factory):
        after = make("Sold", [("seat", int), ("added", hint, Made(factory))])
        with pytest.raises(EventDecodingError, match=r"position 2 .* lacks the field 'added'.*None = None"):
            await read_as(after, after(seat=1), UntypedEvent("Sold", {"seat": 7}))

    async def test_it_is_refused_in_a_nested_class(self, make):
        after = make("Sold", [("lines", list[make("Line", [("id", UUID, Made(uuid4))])])])
        with pytest.raises(EventDecodingError, match=r"Line\.id gives another value"):
            await read_as(after, UntypedEvent("Sold", {"lines": [{}]}))

    async def test_it_is_refused_in_a_struct_that_is_stored_as_an_array(self):
        after = of_msgspec("Sold", [("seat", int), ("id", UUID, Made(uuid4))], array_like=True, tag=True)
        assert await read_as(after, whole := after(1)) == [whole]
        with pytest.raises(EventDecodingError, match="lacks the field 'id'"):
            await read_as(after, UntypedEvent("Sold", ["Sold", 7]))

    async def test_an_upcaster_must_fill_the_field(self, make):
        after = event(version=2)(make("Sold", [("seat", int), ("id", UUID, Made(uuid4))]))
        upcast(after, from_version=1)(lambda old: {**old, "id": str(UUID(int=7))} if old["seat"] == 7 else old)
        assert await read_as(after, UntypedEvent("Sold", {"seat": 7})) == [after(seat=7, id=UUID(int=7))]
        with pytest.raises(EventDecodingError, match="lacks the field 'id'"):
            await read_as(after, UntypedEvent("Sold", {"seat": 8}))

    async def test_one_that_takes_the_other_fields_counts_by_its_results(self):
        if not hasattr(pydantic.fields.FieldInfo, "default_factory_takes_validated_data"):
            pytest.skip("this version of pydantic passes no fields to a factory")
        stored = UntypedEvent("Sold", {"day": str(today := date.today())})
        copying = of_pydantic("Sold", [("day", date), ("due", date, Made(lambda fields: fields["day"]))])
        assert await read_as(copying, stored) == [copying(day=today)]
        drawing = of_pydantic("Sold", [("day", date), ("id", str, Made(lambda fields: f"{fields['day']}{uuid4()}"))])
        with pytest.raises(EventDecodingError, match="lacks the field 'id'"):
            await read_as(drawing, stored)

    @pytest.mark.parametrize("options", [{"default_factory": list}, {"min_length": 1}], ids=["factory", "required"])
    async def test_a_dataclass_of_pydantic_never_reads_its_field_info_as_a_value(self, options):
        @pydantic.dataclasses.dataclass
        class Sold:
            seats: list[int] = pydantic.Field(**options)

        assert await read_as(Sold, Sold([2])) == [Sold([2])]
        with pytest.raises(EventDecodingError, match="works only in a BaseModel"):
            await read_as(Sold, UntypedEvent("Sold", {}))

    @pytest.mark.parametrize(
        ("hint", "factory"),
        [
            (list[str], lambda: ["standard"]),
            (datetime, lambda: datetime(2020, 1, 1, tzinfo=UTC)),
            (Stamp, lambda: Stamp(date(2020, 1, 1))),
            (Decimal, Decimal),
        ],
    )
    async def test_a_constant_one_is_accepted(self, make, hint, factory):
        after = make("Sold", [("added", hint, Made(factory))])
        assert await read_as(after, UntypedEvent("Sold", {})) == [after()]

    async def test_it_is_never_called_for_events_that_have_the_field(self, make):
        numbers = itertools.count(1)
        sold = make("Sold", [("number", int, Made(numbers.__next__)), ("added", int, 0)])
        assert await read_as(sold, UntypedEvent("Sold", {"number": 7})) == [sold(number=7)]
        assert next(numbers) == 1

    async def test_fields_that_are_never_stored_do_not_count(self):
        @attrs.define
        class Sold:
            seat: int
            _id: UUID = attrs.field(factory=uuid4, eq=False)

        class Paid(pydantic.BaseModel):
            id: UUID = pydantic.Field(default_factory=uuid4, exclude=True)

        async with Journal.open("memory://") as journal:
            stored = [UntypedEvent("Sold", {"seat": 1}), UntypedEvent("Paid", {})]
            await journal.event_stream("sales", UntypedEvent).persist(stored)
            read = await journal.event_stream("sales", Sold | Paid).query().run_collect()
        assert list(map(type, read)) == [Sold, Paid]


async def test_unusual_classes_read_their_own_events():
    line = of_dataclasses("Line", [("line_id", UUID, Made(uuid4)), ("unit_price", int, 0)])
    shelf = make_dataclass("Shelf", [("row", int)], frozen=True)

    class Sold(pydantic.BaseModel, alias_generator=to_camel, populate_by_name=True):
        first_line: line
        note: str = pydantic.Field("", alias='a "note"')

    class Tree(pydantic.BaseModel):
        root: TypeAliasType("Nested", list[T], type_params=(T,))[line]

    stocked = make_dataclass("Stocked", [("lines", dict[shelf, line])])
    for each in (Sold(first_line=line(unit_price=3)), Tree(root=[line()]), stocked({shelf(1): line()})):
        assert await read_as(type(each), each) == [each]


async def test_usual_events_are_not_examined_in_python(make, monkeypatch):
    line = make("Line", [("item", str), ("count", int, 1)])
    sold = make("Sold", [("lines", list[line]), ("id", UUID, Made(uuid4)), ("more", list[int], Made(lambda: [1]))])
    old = UntypedEvent("Sold", {"lines": [{"item": "a"}], "id": str(uuid4())})
    longer = UntypedEvent("Sold", {"lines": [], "id": str(uuid4()), "more": [], "removed": 1})
    await read_as(sold, old)  # it shows that the factory of `more` is constant
    monkeypatch.setattr(checking, "_examine", None)
    assert len(await read_as(sold, old, sold(lines=[line(item="b")]))) == 2
    assert len(await read_as(sold, longer)) == 1


def test_a_class_without_defaults_has_no_check(make):
    assert checking.check_of(make("Sold", [("lines", list[make("Line", [("item", str)])])])) is None
