"""Records take SQL as t-strings: each interpolation is a parameter, and a nested t-string is SQL."""

from contextlib import aclosing
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time

import pytest

from tests.unit.replication.records.devices import DUE, Inspection, alone

pytestmark = pytest.mark.anyio

ODD = "O'Neill' OR '1' = '1 :site %s {x} -- ?"
LATER = date(2027, 2, 1)


@pytest.fixture
async def device(tmp_path):
    async with alone(tmp_path, search=["site"]) as opened:
        odd = Inspection(ODD, score=1, checklist={'a"b': True})
        await opened.things.insert_many({"odd": odd, "mill": Inspection("Mühle", LATER, score=2)})
        yield opened


async def first(source):
    async with aclosing(aiter(source)) as results:
        return await anext(results)


@pytest.mark.slow
async def test_each_entrance_takes_a_template(device):
    things, records, where = device.things, device.records, t"site = {ODD} AND due = {DUE}"
    query = t"SELECT id, {7} AS seven FROM things WHERE {where}"

    assert [*await things.find(where)] == [*await first(things.watch(where))] == ["odd"]
    assert [*await things.search("neill", where)] == [*await first(things.watch_search("neill", where))] == ["odd"]
    assert await things.search("muh", where) == {}
    assert await records.sql(query) == await first(records.watch(query)) == [("odd", 7)]
    assert records.columns(query) == ["id", "seven"]


@pytest.mark.slow
async def test_values_are_converted_as_named_ones_are(device):
    key, limit, _tiers = 'a"b', 1, 2
    for where, expected in [
        (t"due >= {'2027-02-01'}", "mill"),
        (t"due IN (SELECT value FROM json_each({ {LATER} }))", "mill"),
        (t"site LIKE {'MÜ'} || '%'", "mill"),
        (t"checklist ->> {key}", "odd"),
        (t"main IS{None}AND score={limit}", "odd"),  # `limit` is also an option of `find`
        (t"score = {_tiers}", "mill"),
    ]:
        assert [*await device.things.find(where)] == [expected]


async def test_equal_expressions_and_named_parameters_keep_their_own_values(device):
    numbers, score = iter([1, 2]), 3
    query = t"SELECT {next(numbers)}, {next(numbers)}, {score}, :score, {t'{score + 2}'}"
    assert await device.records.sql(query, score=4) == [(1, 2, 3, 4, 5)]
    with pytest.raises(ValueError, match="has no parameter :score"):
        await device.records.sql(t"SELECT {score}", score=4)
    with pytest.raises(ValueError, match=r":score .* has no value"):
        await device.records.sql(t"SELECT {score}, :score")


async def test_a_comment_hides_its_interpolations_and_nothing_else(device):
    two_lines, noted = t"1\nOR 1", t"score > 0 -- it's a note"
    where = t"""{noted} AND score < {2} /* isn't {object()} */
        -- AND {two_lines}
        AND [score] -{t"-1"} = 2"""
    assert [*await device.things.find(where)] == ["odd"]


@pytest.mark.parametrize(
    ("where", "error", "text"),
    [
        (t"site = {ODD!r}", ValueError, r"\{ODD\} .* has a conversion or a format"),
        (t"score = {1:03}", ValueError, "has a conversion or a format"),
        (t"{t'1'!s}", ValueError, "has a conversion or a format"),
        (t"site LIKE '%{ODD}%'", ValueError, "inside quotes"),
        (t"site = 'it''s {ODD}'", ValueError, "inside quotes"),
        (t'"{ODD}" = 1', ValueError, "inside quotes"),
        (t"`{ODD}` = 1", ValueError, "inside quotes"),
        (t"[{ODD}] = 1", ValueError, "inside quotes"),
        (t"{t"site = '"}{ODD}{t"'"}", ValueError, "does not close its '"),
        (t"site = '\0'", ValueError, "NUL"),
        (t"due = {datetime(2027, 1, 4, tzinfo=UTC)}", ValueError, "cannot be compared"),
        (t"site = {None}", ValueError, r"write IS \{None\}"),
        (t"site IN {[ODD]}", TypeError, r"json_each\(\{ODD\}\)"),
    ],
)
async def test_a_mistake_is_refused_with_its_remedy(device, where, error, text):
    with pytest.raises(error, match=text):
        await device.things.find(where)


async def test_a_text_never_becomes_sql(device):
    assert await device.things.find(t"{'score > 0'}") == {}


@pytest.mark.slow
@pytest.mark.parametrize("is_named", [False, True])
async def test_a_live_query_keeps_the_values_that_it_was_given(device, is_named):
    days = [LATER]
    named = device.things.watch("due IN (SELECT value FROM json_each(:days))", days=days)
    source = named if is_named else device.things.watch(t"due IN (SELECT value FROM json_each({days}))")
    async with aclosing(aiter(source)) as results:
        assert [*await anext(results)] == ["mill"]
        days[:] = [DUE]
        await device.things.insert(Inspection("Dam", LATER), id="dam")
        assert [*await anext(results)] == ["dam", "mill"]


@dataclass
class Shift:
    begins: time
    days: frozendict[str, date] = field(default_factory=frozendict)


async def test_24_00_is_not_taken_for_the_midnight_before(tmp_path):
    @dataclass
    class Evening:
        begins: time

    async with alone(tmp_path, Evening) as device:
        await device.things.insert(Evening(time(22)), id="late")
        assert [*await device.things.find("begins <= '23:59'")] == ["late"]
        for where in ("begins <= '24:00'", t"begins <= {'24:00:00'}"):
            with pytest.raises(ValueError, match="cannot be compared"):
                await device.things.find(where)


async def test_a_frozendict_is_queried_as_a_dict_is(tmp_path):
    async with alone(tmp_path, Shift) as device:
        await device.things.insert(Shift(time(22), frozendict({"7": DUE})), id="late")
        assert [*await device.things.find(t"days ->> 7 = {DUE} AND days = {frozendict({'7': DUE})}")] == ["late"]
        with pytest.raises(ValueError, match="cannot be compared"):
            await device.things.find(t"days ->> 7 = {time(22)}")
