"""Each CRDT refuses to store a number from `auto()` alone, and personal data. Old elements can still be removed."""

from dataclasses import dataclass, make_dataclass
from enum import IntEnum, IntFlag, StrEnum, auto
from http import HTTPStatus
from typing import Annotated, NamedTuple, NewType, TypeAliasType

import pytest

from calliope.personal import Personal, personal
from crdts import RGA, GSet, Json, LWWMap, LWWRegister, MVRegister, ORMap, ORSet, PNCounter, RWSet, storable
from crdts.elements import identify


class Role(IntEnum):
    GUEST = auto()
    EDITOR = auto()


class Right(IntFlag):
    READ = auto()
    WRITE = auto()


class Written(IntEnum):
    LOW = 1
    HIGH = 2


class Colour(StrEnum):
    RED = auto()


Email = Annotated[str, Personal("customer")]


class Pair(NamedTuple):
    customer: str
    email: Email


def contact(name, hint, mark=lambda cls: cls):
    cls = make_dataclass(f"Refused{name}", [("customer", str), ("other", "unknown.Name"), ("email", hint)], frozen=True)
    cls.__module__ = __name__
    return storable(mark(cls))("ada", None, "ada@example.org")


@storable
@dataclass(frozen=True)
class RefusedHolder:
    held: object


WRITES = {
    "ORSet": lambda value: ORSet("a").add(value),
    "RWSet": lambda value: RWSet("a").add(value),
    "GSet": lambda value: GSet("a").add(value),
    "in a tuple": lambda value: ORSet("a").add(("hall", value)),
    "key of LWWMap": lambda value: LWWMap("a").assign(value, 1),
    "key of ORMap": lambda value: ORMap("a").update(value, PNCounter, lambda count: count.increment(1)),
    "value of LWWMap": lambda value: LWWMap("a").assign("key", value),
    "LWWRegister": lambda value: LWWRegister("a").assign({"all": [value]}),
    "MVRegister": lambda value: MVRegister("a").assign(value),
    "RGA": lambda value: RGA("a").append(value),
    "Json": lambda value: Json("a").set({"all": [value]}),
}

CONTACTS = {
    "a mark": contact("Mark", Email),
    "a text": contact("Text", "Email"),
    "an unknown name": contact("Unknown", 'Annotated[unknown.Address, Personal("customer")]'),
    "a union": contact("Union", Email | None),
    "an alias": contact("Alias", TypeAliasType("Address", Email)),
    "a new type": contact("NewType", NewType("Address", Email)),
    "a marked class": contact("Class", str, personal("customer")),
    "a named tuple": Pair("ada", "ada@example.org"),
    "inside an object": RefusedHolder(Pair("ada", "ada@example.org")),
}


@pytest.mark.parametrize("write", WRITES)
def test_a_number_from_auto_is_refused(write):
    with pytest.raises(TypeError, match="GUEST = 1, EDITOR = 2"):
        WRITES[write](Role.EDITOR)
    with pytest.raises(TypeError, match="READ = 1, WRITE = 2"):
        WRITES[write](Right.READ | Right.WRITE)
    for value in (Written.HIGH, Colour.RED, HTTPStatus.OK, int(Role.GUEST)):
        WRITES[write](value)


@pytest.mark.parametrize("write", WRITES)
def test_personal_data_are_refused(write):
    for value in CONTACTS.values():
        with pytest.raises(TypeError, match="has Personal fields, but CRDTs cannot be erased"):
            WRITES[write](value)


def test_an_annotation_that_cannot_be_evaluated_is_no_mark():
    value, register = contact("Nothing", "unknown.PersonalSettings"), LWWRegister("a")
    register.assign(value)
    assert register.value == value


@pytest.mark.parametrize("value", [Role.GUEST, CONTACTS["a mark"]])
def test_an_element_from_before_the_refusal_can_be_removed(value):
    elements = ORSet("a")
    elements.add(identify(value))
    assert value in elements
    elements.remove(value)
    assert not list(elements)
