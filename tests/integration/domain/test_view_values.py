"""A value of an object counts as changed if its column would store something else."""

import json
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from io import StringIO
from itertools import count
from pathlib import Path
from zoneinfo import ZoneInfo

import msgspec
import pytest
from sqlalchemy import JSON, DateTime, Numeric, PickleType, Text, TypeDecorator, inspect, text
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.orm import DeclarativeBase, Mapped, composite, mapped_column

from tests.integration.domain.boxes import listen
from tests.integration.domain.view_steps import club as club
from tests.integration.domain.view_steps import on_postgres, on_sqlite, run
from tests.integration.domain.view_steps import server as server

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


PLAIN, GOLD = object(), object()


@dataclass
class Member:
    """`==` ignores all that changes."""

    points: int = field(compare=False)
    rank: object = field(compare=False, default=PLAIN)
    prize: object = field(compare=False, default=None)
    shown: object = field(compare=False, default=None)

    def __str__(self):
        self.shown = self.shown or StringIO(f"{self.points} points")
        return self.shown.getvalue()


@dataclass
class Point:
    x: int
    y: int


class Draft(msgspec.Struct):
    text: str


def stored_as(kind, write, read):
    class Converted(TypeDecorator):
        impl, cache_ok = kind, False

        def process_bind_param(self, value, dialect):
            return None if value is None else write(value)

        def process_result_value(self, value, dialect):
            return None if value is None else read(value)

    return Converted


MEMBER = stored_as(
    JSON,
    lambda it: [it.points, it.rank is GOLD, it.prize is GOLD],
    lambda it: Member(it[0], GOLD if it[1] else PLAIN, GOLD if it[2] else None),
)
BERLIN = ZoneInfo("Europe/Berlin")
TWICE = datetime(2024, 10, 27, 2, 30, tzinfo=BERLIN)
LOCAL = stored_as(DateTime(timezone=True), lambda it: it, lambda it: it.astimezone(BERLIN))
SALTED = stored_as(Text, lambda it, salts=count(): json.dumps([next(salts), it]), lambda it: json.loads(it)[1])  # noqa: B008


class Base(DeclarativeBase):
    pass


class Card(Base):
    __tablename__ = "card"
    id: Mapped[int] = mapped_column(primary_key=True)
    updates: Mapped[int] = mapped_column(default=0, onupdate=text("updates + 1"))
    price = mapped_column(Numeric(9, 2))
    facts = mapped_column(JSON)
    time = mapped_column(LOCAL)
    unordered = mapped_column(JSON().with_variant(JSONB, "postgresql"))
    pickled = mapped_column(PickleType)
    member = mapped_column(MEMBER)
    salted = mapped_column(SALTED)
    path = mapped_column(stored_as(Text, str, Path))
    file = mapped_column(stored_as(Text, lambda it: it.read(), StringIO))
    words = mapped_column(stored_as(JSON, list, list))
    point: Mapped[Point] = composite(mapped_column("x"), mapped_column("y"))


def first_values():
    facts = {"facts": {"a": 1, "b": "x", "c": "x"}, "unordered": {"b": 1, "a": 2}, "salted": [1], "pickled": Draft("a")}
    return {**facts, "price": Decimal("1.5"), "member": Member(0), "path": Path("a"), "point": Point(1, 2)}


async def edited(club, edit, *later):
    async def change(rows):
        edit(await rows.get(Card, 1))
        await rows.get(Card, 2)

    only_first = {"file": StringIO("a"), "time": TWICE}
    async with club.view(Card) as view:
        await run(club, view, lambda rows: rows.add(Card(id=1, **only_first, **first_values())), change, *later)
        return await view.get(Card, 1)


CHANGES = {
    "ignored field": (lambda it: setattr(it.member, "points", 1), lambda it: it.member.points == 1),
    "sentinel": (lambda it: setattr(it.member, "rank", GOLD), lambda it: it.member.rank is GOLD),
    "new sentinel": (lambda it: setattr(it.member, "prize", GOLD), lambda it: it.member.prize is GOLD),
    "composite, then column": (
        lambda it: (setattr(it.point, "x", 5), setattr(it, "y", 6)),
        lambda it: it.point == Point(5, 6),
    ),
    "column, then composite": (
        lambda it: (setattr(it, "y", 6), setattr(it.point, "x", 5)),
        lambda it: it.point == Point(5, 6),
    ),
    "assigned composite": (
        lambda it: (setattr(it, "point", Point(3, 4)), setattr(it.point, "x", 5)),
        lambda it: it.point == Point(5, 4),
    ),
    "equal object": (lambda it: setattr(it, "member", Member(1)), lambda it: it.member.points == 1),
    "order": (lambda it: it.facts.update(a=it.facts.pop("a")), lambda it: list(it.facts) == ["b", "c", "a"]),
    "true for 1": (lambda it: setattr(it, "facts", {**it.facts, "a": True}), lambda it: it.facts["a"] is True),
    "salted": (lambda it: it.salted.append(2), lambda it: it.salted == [1, 2]),
    "used up": (lambda it: setattr(it, "file", StringIO("b")), lambda it: it.file.read() == "b"),
    "both": (lambda it: (it.salted.append(2), setattr(it, "salted", [1, 2])), lambda it: it.salted == [1, 2]),
}


@pytest.mark.parametrize(("edit", "is_stored"), CHANGES.values(), ids=CHANGES)
async def test_a_change_is_stored_once_whatever_equality_says(club, edit, is_stored, caplog):
    card = await edited(club, edit)
    assert is_stored(card)
    assert (card.updates, caplog.text) == (1, "")


async def test_a_filled_cache_is_no_change(club, caplog):
    assert (await edited(club, lambda card: str(card.member))).updates == 0
    assert not caplog.text


async def test_a_listener_may_fill_a_cache(club, request):
    listen(request, Card, "after_update", lambda _, __, card: str(card.member))
    assert (await edited(club, lambda card: setattr(card, "price", 2))).updates == 1


async def test_assigning_the_same_values_is_no_change(club):
    def assign(card):
        for key, value in first_values().items():
            setattr(card, key, value)

    assert (await edited(club, assign)).updates == 0


@on_postgres
async def test_the_order_of_keys_is_no_change_in_jsonb(club):
    assert (await edited(club, lambda card: card.unordered.update(a=card.unordered.pop("a")))).updates == 0


@on_sqlite
async def test_a_listener_finds_the_earlier_value_of_any_class(club, request):
    def assign(card):
        card.salted, card.path = [2], Path("b")

    def note(_mapper, _connection, card):
        earlier.extend(old for key in ("salted", "path") for old in inspect(card).attrs[key].history.deleted)

    earlier = []
    listen(request, Card, "after_update", note)
    await edited(club, assign)
    assert earlier == [[1], Path("a")]


@on_sqlite
async def test_a_value_that_cannot_be_copied_is_stored(club, caplog):
    card = await edited(club, lambda card: setattr(card, "words", (each for each in "ab")))
    assert card.words == ["a", "b"]
    assert not caplog.text


@on_postgres
@pytest.mark.parametrize(("time", "updates"), [(TWICE, 0), (TWICE.replace(fold=1), 1)])
async def test_a_time_counts_by_its_instant(club, time, updates):
    card = await edited(club, lambda card: setattr(card, "time", time))
    assert (card.time.timestamp(), card.updates) == (time.timestamp(), updates)


@on_postgres
async def test_the_same_instant_in_another_zone_is_no_change(club):
    async def assign(rows):
        (await rows.get(Card, 1)).time = noon.astimezone(UTC)

    noon = TWICE.replace(hour=12)
    assert (await edited(club, lambda card: setattr(card, "time", noon), assign)).updates == 1


@on_sqlite
@pytest.mark.parametrize("is_part_last", [True, False])
async def test_of_a_part_and_its_column_the_later_change_is_stored(club, is_part_last):
    def edit(card):
        first, last = (card, card.point) if is_part_last else (card.point, card)
        first.x, last.x = 4, 5

    assert (await edited(club, edit)).point == Point(5, 2)


@on_sqlite
@pytest.mark.parametrize(("copied", "shared"), [(lambda facts: facts, 1), (dict, 1), (deepcopy, 0)])
@pytest.mark.parametrize("is_new", [True, False], ids=["a new object", "an assignment"])
async def test_a_change_of_a_value_that_another_object_has_just_got_is_stored(club, copied, shared, is_new):
    async def share(rows):
        rows.add(Card(id=2, point=Point(0, 0), facts={}))
        (card := await rows.get(Card, 1)).facts["list"] = []
        other = await rows.get(Card, 2)
        if is_new:
            other = Card(id=3, point=Point(0, 0))
        other.facts = copied(card.facts)
        other.facts["list"].append(1)
        rows.add(other)

    assert (await edited(club, lambda _: None, share)).facts["list"] == [1] * shared
