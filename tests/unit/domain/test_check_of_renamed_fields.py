"""`check_code` reports an unknown key and a field with a default, if each stored object has exactly one of the two."""

from dataclasses import dataclass, make_dataclass
from typing import Annotated, Any

import msgspec
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic.alias_generators import to_camel

from calliope import Journal, StoredAs, UntypedEvent
from calliope.events.payload import current_decoder
from calliope.inspection import check_code
from calliope.inspection.renamed_fields import RenamedFields
from calliope.personal import Personal
from calliope.streams.reading import PAGE_RECORDS_MAX
from tests.unit.personal.people import opened

pytestmark = pytest.mark.anyio

OLD = {"name": "Ada", "age": 36, "phone": "555"}
NAME, AGE, MOBILE = ("name", str), ("age", int, 0), ("mobile", str, "")
REPORT = "does not read the stored 'phone', and its 'mobile'"

MAKERS = {
    "dataclass": lambda fields: make_dataclass("Joined", fields),
    "msgspec": lambda fields: msgspec.defstruct("Joined", fields),
    "pydantic": lambda fields: pydantic.create_model("Joined", **{name: (*rest, ...)[:2] for name, *rest in fields}),
}


async def problems(journal: Journal, event_class: Any, *stored: Any, **options: Any) -> list[str]:
    for data in stored:
        await journal.event_stream("club", UntypedEvent).persist(UntypedEvent(event_class.__name__, data))
    return (await check_code(journal, event_class, **options)).problems


@pytest.mark.parametrize(
    "fields",
    [
        [NAME, MOBILE, AGE],
        [NAME, AGE, ("is_member", bool, False), MOBILE],
        [NAME, AGE, ("mobile", tuple[str, ...], ())],
    ],
    ids=["moved", "after a new field", "of another kind"],
)
@pytest.mark.parametrize("kind", MAKERS)
async def test_a_renaming_is_reported_whatever_else_has_changed(memory_journal, kind, fields):
    [problem] = await problems(memory_journal, MAKERS[kind](fields), OLD)
    assert all(text in problem for text in ("stored 'phone'", "'mobile'", "StoredAs", "Joined.phone"))


async def test_a_renaming_inside_an_event_is_reported_also_after_new_events(memory_journal):
    team = make_dataclass("Team", [("members", dict[str, list[MAKERS["dataclass"]([NAME, MOBILE, AGE])]])])
    stored = [{"members": {"all": [each]}} for each in (OLD, {"name": "Grace", "mobile": "556", "age": 40})]
    [problem] = await problems(memory_journal, team, *stored)
    assert problem.startswith(f"Joined {REPORT}")


@pytest.mark.parametrize("ignored", ["Joined.phone", "Joined.mobile", "Other.phone", "phone"])
async def test_the_stored_or_the_new_name_excuses_it_in_its_class(memory_journal, ignored):
    found = await problems(memory_journal, MAKERS["dataclass"]([NAME, MOBILE, AGE]), OLD, ignore_unknown=ignored)
    assert bool(found) != ignored.startswith("Joined.")


@pytest.mark.parametrize("clearing", [OLD | {"mobile": "556"}, {"name": "Ada", "age": 36}], ids=["both", "neither"])
async def test_one_event_with_both_names_or_neither_clears_them_even_on_a_later_page(memory_journal, clearing):
    await memory_journal.event_stream("club", UntypedEvent).persist([UntypedEvent("Joined", OLD)] * PAGE_RECORDS_MAX)
    assert not await problems(memory_journal, MAKERS["dataclass"]([NAME, MOBILE, AGE]), clearing)


@dataclass
class Address:
    post_code: str = ""
    floor: int = 0


class Camel(pydantic.BaseModel, alias_generator=to_camel):
    home_address: Address


class Aliased(pydantic.BaseModel):
    mobile: str = pydantic.Field(validation_alias=pydantic.AliasChoices("mobile", "phone"))
    note: str = ""


class Keeping(pydantic.BaseModel, extra="allow"):
    mobile: str = ""


class Tagged(msgspec.Struct, tag=True):
    mobile: str = ""


@dataclass
class Kept:
    note: str = ""
    mobile: Annotated[str, StoredAs("phone")] = ""


@pytest.mark.parametrize(
    ("event_class", "stored"),
    [
        (Camel, {"homeAddress": {"postCode": "1"}}),
        (Aliased, {"phone": "555"}),
        (Keeping, {"phone": "555"}),
        (Tagged, {"type": "Tagged"}),
        (Kept, {"phone": "555"}),
        (Kept, {"mobile": "555"}),
    ],
)
async def test_a_key_that_the_class_reads_is_not_unknown(memory_journal, event_class, stored):
    assert not await problems(memory_journal, event_class, stored)


async def test_a_renamed_personal_field_is_reported_without_keys(tmp_path):
    marked = Annotated[str, Personal("name")]
    old = MAKERS["dataclass"]([NAME, AGE, ("phone", marked, "")])
    async with opened(tmp_path) as journal:
        await journal.event_stream("club", old).persist(old(**OLD))
    async with Journal.open(tmp_path / "shop.db", read_only=True) as journal:
        [problem] = await problems(journal, MAKERS["dataclass"]([NAME, ("mobile", marked, ""), AGE]))
    assert REPORT in problem


LETTERS = make_dataclass("Letters", [("a", int, 0), ("b", int, 0)])


@pytest.mark.slow
@given(st.lists(st.lists(st.sets(st.sampled_from("abxy")), min_size=1, max_size=2), min_size=1, max_size=4))
def test_the_report_follows_the_rule_in_any_order_of_events(pages):
    renamed = RenamedFields()
    for page in pages:
        payloads = msgspec.msgpack.encode([dict.fromkeys(keys, 1) for keys in page])
        renamed.add(LETTERS, payloads, current_decoder(LETTERS).array(payloads))
    objects = [keys for page in pages for keys in page]
    for key, other_key in ("xy", "yx"):
        for name, other_name in ("ab", "ba"):
            is_renamed = any(key in keys for keys in objects) and all(
                (key in keys) != (name in keys) for keys in objects
            )
            assert any(renamed.problems([f"Letters.{other_key}", f"Letters.{other_name}"])) == is_renamed
