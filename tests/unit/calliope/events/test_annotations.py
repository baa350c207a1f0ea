"""Annotations as programs write them: with plain imports, lazy ones, and ones that only type checkers see."""

import sys
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from pathlib import Path
from textwrap import dedent
from types import ModuleType
from typing import Annotated, Any

import pydantic
import pytest
from pydantic.alias_generators import to_camel

from calliope import EventDecodingError, EventEncodingError, StoredAs, UntypedEvent
from calliope.events.codec import EventCodec
from calliope.personal import Personal
from tests.unit.personal.people import ADA, files_with, opened

pytestmark = pytest.mark.anyio

IMPORTS = {"plain": "{}", "lazy": "lazy {}", "for type checkers": "if TYPE_CHECKING:\n    {}"}
HEADS = {
    "dataclass": "@dataclass\nclass Paid:",
    "attrs": "@attrs.define\nclass Paid:",
    "msgspec": "class Paid(msgspec.Struct):",
    "pydantic": "class Paid(pydantic.BaseModel):",
}
PRELUDE = """
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated
import attrs, msgspec, pydantic
"""
NAMES = ["from decimal import Decimal", "from calliope import StoredAs", "from calliope.personal import Personal"]


@pytest.fixture
def load(monkeypatch):
    """Return a function that runs a module, which imports `NAMES` in one of the ways."""

    def load(way: str, source: str, *, future: str = "") -> Any:
        monkeypatch.setitem(sys.modules, "program", module := ModuleType("program"))
        exec("\n".join([future, PRELUDE, *map(IMPORTS[way].format, NAMES), dedent(source)]), vars(module))
        return module

    return load


@pytest.mark.parametrize("future", ["", "from __future__ import annotations"], ids=["deferred", "as text"])
@pytest.mark.parametrize("way", ["plain", "lazy"])
@pytest.mark.parametrize("head", HEADS)
async def test_types_and_marks_have_their_effect(load, tmp_path, head, way, future):
    fields = "person: str; total: Annotated[Decimal, StoredAs('sum')]; email: Annotated[str, Personal('person')]"
    paid = load(way, f"{HEADS[head]} {fields}", future=future).Paid
    async with opened(tmp_path) as journal:
        await (stream := journal.event_stream("s", paid)).persist(paid(person="ada", total=Decimal(5), email=ADA))
        assert (await journal.event_stream("s", UntypedEvent).query().run_first()).data["sum"] == "5"
        await journal.forget("ada")
        assert await stream.query().run_first() == paid(person="ada", total=Decimal(5), email="")
    assert not files_with(ADA, tmp_path)


@pytest.mark.parametrize("hint", ["Decimal", "Money", "list[Decimal]", "Annotated[str, Personal('person')]"])
@pytest.mark.parametrize("head", ["dataclass", "attrs", "msgspec"])
async def test_a_name_for_type_checkers_is_refused_with_its_class_and_the_remedy(load, tmp_path, head, hint):
    if head == "attrs":
        pytest.importorskip("attrs", minversion="25.4")  # an older one cannot define such a class
    paid = load("for type checkers", f"type Money = Decimal\n{HEADS[head]} person: str; total: {hint}").Paid
    refusal = r"Paid.*outside of TYPE_CHECKING"
    async with opened(tmp_path) as journal:
        with pytest.raises(TypeError, match=refusal):
            await journal.event_stream("s", paid).persist(paid("ada", "5"))
        with pytest.raises(TypeError, match=refusal):
            await journal.snapshots.save_snapshot("s", paid("ada", "5"), sequence_number=1)
    async with opened(tmp_path) as journal:
        await journal.event_stream("s", UntypedEvent).persist(UntypedEvent("Paid", {"person": "ada", "total": "5"}))
        with pytest.raises(EventDecodingError, match=refusal):
            await journal.event_stream("s", paid).query().run_first()


@pytest.mark.parametrize("way", IMPORTS)
async def test_a_name_that_no_stored_field_needs_may_be_unknown(load, tmp_path, way):
    source = """
        from calliope.personal import Personal as Mark

        class Price(pydantic.BaseModel):
            cents: int
            _exact: Decimal | None = None

        class Sold(pydantic.BaseModel):
            person: str
            email: Annotated[str, Mark("person")]
            price: Price
            _exact: Decimal | None = None
    """
    program = load(way, source)
    sold = program.Sold(person="ada", email=ADA, price=program.Price(cents=5))
    async with opened(tmp_path) as journal:
        await (stream := journal.event_stream("s", program.Sold)).persist(sold)
        assert await stream.query().run_first() == sold
    assert not files_with(ADA, tmp_path)


type Json = dict[str, Json] | list[Json] | str | int | None


@dataclass
class Words:
    text: str


@dataclass
class Thread:
    answers: list[Thread]
    body: Words | Thread


@dataclass
class Comment:
    answers: list[Comment]
    settings: Json


class Reply(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(alias_generator=to_camel)
    reply_text: str
    attachment: Annotated[Path | None, StoredAs("file")] = None


@pytest.mark.parametrize(
    ("hint", "refusal"),
    [
        (list[Words | Comment], r"Comment\.settings cannot be stored: its type alias contains itself\. Declare Any"),
        (Json, r"Said\.value cannot be stored: its type alias contains itself"),
        (Words | dict[str, int], r"Said\.value cannot be stored: Type unions .* tag=True"),
        (Thread | None, r"Thread\.body cannot be stored: Type unions .* tag=True"),
    ],
    ids=str,
)
def test_a_refused_type_is_named_with_the_innermost_field_and_a_remedy(hint, refusal):
    said = make_dataclass("Said", [("count", int), ("value", hint)])
    with pytest.raises(TypeError, match=refusal):
        EventCodec(said).encode(said(1, None))


def test_a_model_in_a_dataclass_is_refused_with_a_remedy_unless_it_is_unused():
    codec = EventCodec(said := make_dataclass("Said", [("reply", Reply | None)]))
    codec.encode(said(None))
    with pytest.raises(EventEncodingError, match=r"reply is .*BaseModel for the event too, or make Reply a dataclass"):
        codec.encode(said(Reply(replyText="Hello")))


@pytest.mark.parametrize(
    ("hint", "shaped"), [(Reply, lambda reply: reply), (dict[str, list[Reply]], lambda reply: {"all": [reply]})]
)
async def test_a_model_can_be_the_value_for_a_forgotten_person(tmp_path, hint, shaped):
    erased = shaped(Reply(replyText="(erased)", attachment=Path("none")))
    answered = pydantic.create_model(
        "Answered", person=str, reply=Annotated[hint, Personal("person", forgotten=erased)]
    )
    async with opened(tmp_path) as journal:
        stream = journal.event_stream("chat", answered)
        await stream.persist(answered(person="ada", reply=shaped(Reply(replyText=ADA))))
        await journal.forget("ada")
        assert (await stream.query().run_first()).reply == erased


def test_a_value_for_a_forgotten_person_that_cannot_be_stored_is_named():
    noted = make_dataclass("Noted", [("person", str), ("note", Annotated[Any, Personal("person", forgotten=object())])])
    with pytest.raises(TypeError, match=r"forgotten= of Noted\.note"):
        EventCodec(noted).encode(noted("ada", 1))
