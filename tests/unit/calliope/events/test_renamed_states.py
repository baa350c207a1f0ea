"""`StoredAs` keeps snapshots valid, also with shared objects and camel case. Where it cannot work, it raises."""

import json
from dataclasses import dataclass, make_dataclass
from typing import Annotated, Any, TypedDict

import msgspec
import pydantic
import pytest
from pydantic.alias_generators import to_camel, to_pascal

from calliope import StoredAs
from calliope.events.payload import checked_encoder, current_decoder
from calliope.stores.record import StoredType
from calliope.streams.saved_state import OutdatedStateError, decoded_state, encoded_state
from tests.helpers.samples import for_each_sample


@dataclass
class Line:
    count: int = 1


def model_with(generator: Any) -> Any:
    config = {"alias_generator": generator, "validate_by_name": True}
    return lambda fields: pydantic.create_model("Cart", __config__=config, **dict(fields))


KINDS = {
    "plain": (lambda fields: make_dataclass("Cart", fields), str),
    "camel model": (model_with(to_camel), to_camel),
    "pascal model": (model_with(to_pascal), to_pascal),
    "camel struct": (lambda fields: msgspec.defstruct("Cart", fields, rename="camel"), to_camel),
    "kebab struct": (lambda fields: msgspec.defstruct("Cart", fields, rename="kebab"), lambda n: n.replace("_", "-")),
}


def loaded(state: Any, state_type: Any, saved_as: Any = None) -> Any:
    payload = encoded_state(state, 1, saved_as, is_evolved=True)
    return decoded_state(payload, state_type, StoredType(type(state).__name__, 1), 1)


def versions(kind: str, name: str, last: str = "last_line") -> tuple[Any, Any]:
    """Return a cart's class before and after its field `name` was renamed to `lines`."""
    make, key_of = KINDS[kind]
    renamed = Annotated[list[Line], StoredAs(key_of(name))]
    return make([(name, list[Line]), (last, Line)]), make([("lines", renamed), (last, Line)])


@pytest.mark.parametrize("name", ["items", "line_items", "has_a_list"])
@pytest.mark.parametrize("kind", KINDS)
def test_old_and_new_code_load_each_others_snapshots_with_their_shared_objects(kind, name):
    old, new = versions(kind, name)
    upgraded = loaded(old(**{name: [Line(2), line := Line()]}, last_line=line), new)
    assert upgraded.lines == [Line(2), line]
    assert upgraded.lines[1] is upgraded.last_line
    rolled_back = loaded(upgraded, old)
    assert getattr(rolled_back, name)[1] is rolled_back.last_line


@pytest.mark.parametrize(
    ("kind", "name"), [("camel model", "row_1"), ("camel struct", "row_1"), ("camel struct", "a_b")]
)
def test_new_code_loads_a_snapshot_whose_former_name_it_cannot_be_sure_of(kind, name):
    old, new = versions(kind, name, "last")
    upgraded = loaded(old(**{name: [line := Line(2)]}, last=line), new)
    assert upgraded.lines[0] is upgraded.last


def test_a_key_that_only_resembles_the_stored_one_makes_the_snapshot_outdated():
    old = make_dataclass("Cart", [("line_count", int)])
    with pytest.raises(OutdatedStateError):
        loaded(old(3), make_dataclass("Cart", [("count", Annotated[int, StoredAs("lineCount")], 0)]))


def test_an_object_that_was_read_without_its_renamed_field_can_be_written_again():
    read = current_decoder(OneWord).one(msgspec.msgpack.encode({}))
    assert current_decoder(OneWord).one(checked_encoder(OneWord, 1_000)(read)) == OneWord()


def test_a_renamed_class_inside_plain_data_keeps_its_shared_objects():
    old, new = versions("plain", "items")
    upgraded = loaded({"a": old([line := Line()], line)}, dict[str, new], dict[str, old])["a"]
    assert upgraded.lines[0] is upgraded.last_line


def exchanged() -> Any:
    first, second = (Annotated[list[int], StoredAs(name)] for name in ("hidden", "lines"))
    return make_dataclass("Cart", [("lines", first), ("shown", list[int]), ("hidden", second)])


def test_fields_that_have_exchanged_their_names_never_change_a_value():
    old = make_dataclass("Cart", [(name, list[int]) for name in ("lines", "shown", "hidden")])
    with pytest.raises(OutdatedStateError):
        loaded(old(shared := [1], shared, [2]), exchanged())
    again = loaded(exchanged()(shared, shared, [2]), exchanged())
    assert again.lines is again.shown


@for_each_sample("renamed-states-1.json")
def test_stored_snapshots_of_renamed_fields_are_read(sample):
    for writer, payloads in json.loads(sample.read_text()).items():
        for kind, payload in payloads.items():
            cart = decoded_state(bytes.fromhex(payload), versions(kind, "line_items")[1], StoredType("Cart", 1), 1)
            assert cart.lines == [Line(2)], writer
            assert cart.lines[0] is cart.last_line, writer


class Camel(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(alias_generator=to_camel)


class Contact(TypedDict, total=False):
    mobile_number: Annotated[str, StoredAs("phoneNumber")]


@dataclass
class Card:
    mobile_number: Annotated[str, StoredAs("phoneNumber")] = ""


@dataclass
class OneWord:
    mobile: Annotated[str, StoredAs("phone")] = ""


@dataclass
class Wallet:
    first_card: OneWord


class Extras(pydantic.BaseModel, extra="allow"):
    __pydantic_extra__: dict[str, OneWord]


@pytest.mark.parametrize("hint", [Contact, list[Card] | None, Wallet, pydantic.Json[OneWord], Extras], ids=str)
def test_it_is_refused_where_pydantic_chooses_the_keys(hint):
    registered = pydantic.create_model("Registered", __base__=Camel, value=hint)
    for use in (current_decoder, lambda model: checked_encoder(model, 1_000)):
        with pytest.raises(TypeError, match=r"StoredAs of \w+\.mobile.*serialization_alias='phone"):
            use(registered)


def test_a_name_of_one_word_and_the_remedy_work_there():
    keys = pydantic.AliasChoices("phoneNumber", "mobileNumber")

    class Aliased(TypedDict):
        mobile_number: Annotated[str, pydantic.Field(serialization_alias="phoneNumber", validation_alias=keys)]

    registered = pydantic.create_model("Registered", __base__=Camel, type=OneWord, aliased=Aliased)
    payload = msgspec.msgpack.encode({"type": {"phone": "1"}, "aliased": {"phoneNumber": "2"}})
    read = current_decoder(registered).one(payload)
    assert (read.type.mobile, read.aliased) == ("1", {"mobile_number": "2"})
    assert checked_encoder(registered, 1_000)(read) == payload
