"""A `frozendict` in an event or a state is treated as a `dict` is."""

from dataclasses import dataclass, make_dataclass
from datetime import datetime
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any
from zoneinfo import ZoneInfo

import pydantic
import pytest

from calliope import EventEncodingError
from calliope.events.payload import checked_encoder, current_decoder, stored_type_of
from calliope.events.values.nesting import is_too_deep
from calliope.limits import NESTING_MAX
from calliope.personal import Personal
from calliope.runtime.text_values import with_texts
from calliope.streams.saved_state import decoded_state, encoded_state
from tests.unit.personal.people import opened

NEW_YEAR = datetime.fromisoformat("2027-01-01T00:30+02:00")


class Size(StrEnum):
    SMALL = "S"


def read_back(hint: Any, value: Any) -> Any:
    event_class = make_dataclass("Noted", [("value", hint)])
    return current_decoder(event_class).one(checked_encoder(event_class, 10_000)(event_class(value))).value


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (frozendict[str, datetime], frozendict(at=NEW_YEAR)),
        (frozendict[datetime, int], frozendict({NEW_YEAR: 1})),
        (frozendict[str, Any], frozendict(at=[NEW_YEAR])),
        (frozenset[frozendict[str, datetime]], frozenset({frozendict(at=NEW_YEAR)})),
    ],
    ids=str,
)
def test_a_time_keeps_its_offset(hint, value):
    assert repr(read_back(hint, value)) == repr(value)


@pytest.mark.parametrize(("hint", "part"), [(str, Size.SMALL), (Any, frozendict(a=1))], ids=str)
def test_a_part_that_would_get_another_type_is_refused_with_its_place(hint, part):
    with pytest.raises(EventEncodingError, match=r"value\['size'\] is"):
        read_back(frozendict[str, hint], frozendict(size=part))


def test_its_levels_count():
    value = frozendict()
    for _ in range(NESTING_MAX):
        value = frozendict(inner=value)
    assert is_too_deep(value)


def test_a_model_stores_the_paths_in_it_as_text():
    model = pydantic.create_model("Saved", files=(frozendict[str, Path], ...))
    saved = model(files=frozendict(logo=Path("logo.png")))
    assert current_decoder(model).one(checked_encoder(model, 10_000)(saved)) == saved
    assert with_texts({frozendict(logo=Path("logo.png"))}) == {frozendict(logo="logo.png")}


def test_a_snapshot_keeps_an_object_shared_that_is_also_in_one():
    order = make_dataclass("Order", [("lines", list[list[int]]), ("by_product", frozendict[str, list[int]])])
    payload = encoded_state(order([line := [1]], frozendict(milk=[2], tea=line)), 1, is_evolved=True)
    read = decoded_state(payload, order, stored_type_of(order), 1)
    assert read.by_product == frozendict(milk=[2], tea=[1])
    assert read.by_product["tea"] is read.lines[0]
    assert type(read.by_product) is frozendict


def test_a_snapshot_does_not_lose_a_zone_in_one():
    tour = make_dataclass("Tour", [("stops", frozendict[str, datetime])])
    with pytest.raises(ValueError, match="a time in a zone"):
        encoded_state(tour(frozendict(first=NEW_YEAR.astimezone(ZoneInfo("Europe/Athens")))), 1, is_evolved=True)


@pytest.mark.anyio
async def test_a_personal_one_is_empty_after_its_person_was_forgotten(tmp_path):
    @dataclass
    class Answered:
        person: str
        answers: Annotated[frozendict[str, str], Personal("person")]

    async with opened(tmp_path) as journal:
        await (stream := journal.event_stream("survey", Answered)).persist(Answered("ada", frozendict(age="36")))
        await journal.forget("ada")
        assert repr((await stream.query().run_first()).answers) == "frozendict()"
