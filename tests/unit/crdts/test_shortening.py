"""Values in errors: small ones are shown unchanged; of large ones, only the shown part is computed."""

from collections import OrderedDict, deque, namedtuple
from dataclasses import dataclass, field, make_dataclass
from typing import Any

import attrs
import msgspec
import pydantic
import pytest

from crdts.support.shortening import shortened


class Unwritable:
    def __repr__(self) -> str:
        raise AssertionError("it is behind the end of what is shown")


MANY = ["x" * 10] * 100
KINDS = {
    "dataclass": make_dataclass("Note", [("text", Any), ("more", Any)]),
    "attrs": attrs.make_class("Note", ["text", "more"]),
    "msgspec": msgspec.defstruct("Note", [("text", Any), ("more", Any)]),
    "pydantic": pydantic.create_model("Note", text=(Any, ...), more=(Any, ...)),
    "named tuple": namedtuple("Note", ["text", "more"]),  # noqa: PYI024 - it is the same class
}


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_only_the_start_of_a_large_object_is_converted_to_text(kind):
    for text, shown in (("x" * 1_000, "Note(text='xxxxxxx…"), (MANY, "Note(text=['xxxxxx…")):
        assert shortened(kind(text=text, more=Unwritable()), 19) == shown


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        ([*MANY, Unwritable()], "['xxxxxxxx…"),
        ((*MANY, Unwritable()), "('xxxxxxxx…"),
        (deque([*MANY, Unwritable()]), "deque(['xx…"),
        (dict(enumerate([*MANY, Unwritable()])), "{0: 'xxxxx…"),
        (OrderedDict(enumerate([*MANY, Unwritable()])), "OrderedDic…"),
        (frozenset(range(1_000)), "frozenset(…"),
        (b"x" * 1_000, "b'xxxxxxxx…"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_only_the_start_of_a_large_collection_is_converted_to_text(value, shown):
    assert shortened(value, 11) == shown


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_a_small_value_is_shown_by_its_own_repr(kind):
    value = [kind(text=(1,), more={"a": {2}, "b": set(), "c": OrderedDict(d=frozenset())})]
    assert shortened(value, 200) == repr(value)


def test_nothing_is_shown_that_a_class_hides():
    @dataclass
    class Login:
        password: str = field(repr=False)
        notes: list[str]

    @dataclass
    class Secret:
        text: str

        def __repr__(self) -> str:
            return "Secret(…)"

    assert shortened(Login("1234", MANY), 30).startswith("Login(notes=['xxx")
    assert shortened([Secret("1234"), *MANY], 12) == "[Secret(…),…"


def test_a_value_that_contains_itself_or_has_no_repr_is_shown_all_the_same():
    value: list[Any] = []
    value.append(value)
    assert shortened(value, 5) == "[[[[…"
    assert shortened(Unwritable()) == "<Unwritable without a repr>"
