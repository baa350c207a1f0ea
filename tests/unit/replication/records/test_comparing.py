"""A condition means what its writer expects, or is refused: times in any notation, letters, and the keys of dicts."""

from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time
from itertools import product
from typing import TypedDict

import apsw
import pydantic
import pytest

from replication.records.sql.letters import use_all_letters
from tests.unit.replication.records.devices import alone

pytestmark = pytest.mark.anyio

DAY = date(2026, 3, 1)
TEN = datetime(2026, 3, 1, 10)


class Slot(TypedDict):
    day: date
    start: datetime


@dataclass
class Period:
    day: date
    start: datetime
    note: str = "x"


@dataclass
class Visit:
    name: str
    due: date
    at: datetime
    end: datetime
    hour: time
    period: Period
    slots: list[Slot]
    text: str = "2026-03-01T10:00"
    sizes: dict[int, str] = field(default_factory=dict)
    checks: dict[str, bool] = field(default_factory=dict)


@dataclass
class Site:
    at: date


def visit(name: str, at: datetime, **more) -> Visit:
    slot = Slot(day=at.date(), start=at)
    return Visit(name, at.date(), at, at.replace(tzinfo=UTC), at.time(), Period(**slot), [slot], **more)


@pytest.fixture
async def visits(tmp_path):
    async with alone(tmp_path, Visit) as device:
        await (await device.records.collection("sites", Site)).insert(Site(DAY))
        await device.things.insert(
            [
                visit("a", datetime(2026, 2, 28, 23), sizes={1: "one"}, checks={'2" valve': True}),
                visit("b", datetime(2026, 3, 1)),
                visit("c", TEN),
                visit("Ü", TEN.replace(microsecond=500)),
            ]
        )
        yield device


FOUND = [
    ("at > '2026-03-01T10:00Z'", {}, "Ü"),
    ("at = end", {}, "abcÜ"),
    ("at = :v AND text = :v", {"v": "2026-03-01T10:00"}, "c"),
    ("at IN (SELECT value FROM json_each(:v))", {"v": ["2026-03-01T12:00+02:00", datetime(2026, 3, 1)]}, "bc"),
    ("due < '2026-03-01'", {}, "a"),
    ("at >= '2026-03-01'", {}, "bcÜ"),
    ("at >= date('2026-03-01 12:00')", {}, "bcÜ"),
    ("date('2026-03-01') > things.end", {}, "a"),
    ("at > '2026-03-01 10:00'", {}, "Ü"),
    ("'2026-03-01T10:00' = at", {}, "c"),
    ("end <= datetime('2026-03-01 11:00', '-1 hour')", {}, "abc"),
    ("end IN ('2026-03-01T12:00+02:00', '2026-03-01T00:00:00Z')", {}, "bc"),
    ("at NOT BETWEEN '2026-03-01T00:00' AND '2026-03-01T10:00'", {}, "aÜ"),
    ("coalesce(end, '9999') < CURRENT_TIMESTAMP AND hour <= '10:00'", {}, "bc"),
    ("CASE WHEN 1 THEN at END = datetime('2026-03-01T10:00')", {}, "c"),
    ("strftime('%H:%M', at) = '10:00' AND text = '2026-03-01T10:00'", {}, "cÜ"),
    ("period ->> 'day' = :d AND period ->> '$.start' = :t AND period ->> 'note' = 'x'", {"d": DAY, "t": TEN}, "c"),
    ("EXISTS (SELECT * FROM json_each(slots) WHERE value ->> 'start' = '2026-03-01T10:00')", {}, "c"),
    (
        """due IN (SELECT value FROM json_each('["2026-02-28"]')) AND due = :p ->> 'd'""",
        {"p": {"d": "2026-02-28"}},
        "a",
    ),
    ("(due, at) > (:d, :t)", {"d": DAY, "t": TEN}, "Ü"),
    ("at = :t AND due IN (SELECT at FROM sites WHERE at = :d)", {"d": DAY, "t": TEN}, "c"),
    ("at = :t AND EXISTS (SELECT 1 FROM sites s WHERE s.at = due)", {"t": TEN}, "c"),
    (":v IS NULL OR name = :v", {"v": None}, "abcÜ"),
    ("name LIKE '%ü' AND lower(name) = 'ü' AND name = upper('ü') AND name = 'ü' COLLATE NOCASE", {}, "Ü"),
    ("sizes ->> :n = 'one' AND sizes ->> 1 = 'one' AND sizes ->> '$.1' = 'one'", {"n": 1}, "a"),
    ("checks ->> :key AND checks ->> '2\" valve'", {"key": '2" valve'}, "a"),
]

REFUSED = [
    ("at <= '2026-03-01'", {}),
    ("at BETWEEN '2026-02-01' AND '2026-03-01'", {}),
    ("at = date('now')", {}),
    ("due < datetime('now')", {}),
    ("due >= CURRENT_TIMESTAMP", {}),
    ("due < '01.03.2026'", {}),
    ("due > 2026-03-01", {}),
    ("end > unixepoch()", {}),
    ("due < at", {}),
    ("date(at) = :v", {"v": TEN}),
    ("period ->> 'day' = :v", {"v": TEN}),
    ("json_extract(period, '$.start') <= :v", {"v": DAY}),
    ("slots ->> '$[0].day' = :v", {"v": TEN}),
    ("EXISTS (SELECT 1 FROM json_each(slots) AS s WHERE s.value ->> 'start' = :v)", {"v": DAY}),
    ("at IN (SELECT at FROM sites)", {}),
    ("(due, id) < (:v, '')", {"v": TEN}),
]


@pytest.mark.slow
async def test_a_condition_finds_what_it_says(visits):
    for where, values, names in FOUND:
        found = await visits.things.find(where, order_by="name", **values)
        assert "".join(record.name for record in found.values()) == names, where
    query = "SELECT due, max(at) AS last FROM things GROUP BY 1 HAVING last = '2026-02-28T23:00'"
    assert await visits.records.sql(query) == [("2026-02-28", "2026-02-28 23:00:00")]


@pytest.mark.slow
@pytest.mark.parametrize(("where", "values"), REFUSED)
async def test_times_of_two_kinds_are_refused(visits, where, values):
    with pytest.raises(ValueError, match="cannot be compared"):
        await visits.things.find(where, **values)


@pytest.mark.slow
async def test_a_parameter_means_what_its_literal_means(visits):
    async def outcome(where, **values):
        try:
            return [*await visits.things.find(where, **values)]
        except ValueError:
            return "refused"

    times = [DAY, TEN, TEN.time(), datetime.fromisoformat("2026-03-01T12:00+02:00")]
    for name, sign, value in product(["due", "at", "end", "hour", "period ->> 'start'"], ["=", "<", "<="], times):
        literal = await outcome(f"{name} {sign} '{value.isoformat()}'")
        for given in (value, value.isoformat(), str(value)):
            assert await outcome(f"{name} {sign} :v", v=given) == literal, (name, sign, given)


@pytest.mark.slow
async def test_one_time_with_another_zone_stops_no_query(visits):
    await visits.things.insert(visit("d", datetime.fromisoformat("2026-03-01T12:00+02:00")))
    for at in (TEN, TEN.replace(tzinfo=UTC)):
        found = await visits.things.find("at = :at AND period ->> 'start' = :at", at=at)
        assert {record.name for record in found.values()} == {"c", "d"}


@pytest.mark.slow
async def test_an_order_can_ignore_the_case(visits):
    await visits.things.insert([visit("D", TEN), visit("ä", TEN)])
    for order, names in [
        ("name COLLATE NOCASE", "abcDäÜ"),
        ("-name collate nocase", "ÜäDcba"),
        ("name DESC", "äÜcbaD"),
    ]:
        assert "".join(record.name for record in (await visits.things.find(order_by=order)).values()) == names


@pytest.mark.slow
async def test_equality_with_none_is_refused(visits):
    with pytest.raises(ValueError, match="write IS :v"):
        await visits.things.find("name != :v", v=None)


class Open(pydantic.BaseModel, extra="allow"):
    pass


class Wrapped(pydantic.BaseModel):
    days: pydantic.RootModel[list[date]]
    more: Open


@pytest.mark.slow
async def test_root_models_and_extra_fields_are_queried_as_their_json(tmp_path):
    async with alone(tmp_path, Wrapped) as (_, _, things):
        await things.insert(Wrapped(days=[DAY], more=Open(size=1)))
        assert await things.find("days ->> 0 = :day AND more ->> 'size' = 1", day=DAY)
        with pytest.raises(ValueError, match="cannot be compared"):
            await things.find("days ->> 0 = :at", at=TEN)


@pytest.mark.slow
def test_like_is_that_of_sqlite_for_ascii():
    own, plain = apsw.Connection(":memory:"), apsw.Connection(":memory:")
    use_all_letters(own)
    patterns = ["".join(signs) for count in range(5) for signs in product("a%_!", repeat=count)]
    for values in product([*patterns, None], ["", "A", "aba", "a%", "a\n!", "_a", 1, None]):
        sql = "SELECT ?2 LIKE ?1, ?2 LIKE ?1 ESCAPE '!', lower(?2), upper(?2)"
        assert own.execute(sql, values).get == plain.execute(sql, values).get, values
