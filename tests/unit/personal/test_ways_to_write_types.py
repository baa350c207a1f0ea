"""Aliases, generics and the syntax of newer Pythons: a type means the same however it is written."""

import sys
from contextlib import nullcontext
from itertools import count
from textwrap import dedent
from types import ModuleType

import pydantic
import pytest

from calliope import EventEncodingError, Journal, UntypedEvent
from calliope.events.shapes import shape_of
from calliope.personal.marks import marks_of
from calliope.stores.record import StoredType
from calliope.streams.saved_state import OutdatedStateError, decoded_state, encoded_state

pytestmark = pytest.mark.anyio


IMPORTS = """
from dataclasses import dataclass
from typing import Annotated, Generic, NewType, TypeVar
from typing_extensions import TypeAliasType
from calliope.personal import Personal, personal
T, U = TypeVar("T"), TypeVar("U")
MARK = Personal("customer")
"""
REGISTERED = "@dataclass\nclass Registered:\n    customer: str\n    email: Email"
BASKET = "@dataclass\nclass Basket:\n    total: Total"
NUMBERS = count()


@pytest.fixture
def program(monkeypatch):
    """Run source text as a module."""

    def run(*parts: str) -> ModuleType:
        module = ModuleType(f"program_{next(NUMBERS)}")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec("\n".join(map(dedent, (IMPORTS, *parts))), vars(module))
        return module

    return run


@pytest.mark.parametrize(
    "email",
    [
        "Email = TypeAliasType('Email', Annotated[str, MARK])",
        "Email = TypeAliasType('Secret', Annotated[T, MARK], type_params=(U, T))[int, str]",
        "Email = NewType('Email', Annotated[str, MARK])",
        "Email = Annotated[TypeAliasType('Address', Annotated[str, MARK]), 'a remark']",
        "type Email = Annotated[str, MARK]",
        "type Text = str\nEmail = Annotated[Text, MARK]",
        "type Secret[V] = Annotated[V, MARK]\ntype Email = Secret[str]",
        "type Same[V] = V\nEmail = Same[Annotated[str, MARK]]",
    ],
)
def test_a_mark_behind_another_name_counts(program, email):
    (mark,) = marks_of(program(email, REGISTERED).Registered)
    assert (mark.attribute, mark.forgotten) == ("email", "")


async def test_events_with_type_statements_are_stored_encrypted_and_forgotten(program, tmp_path):
    shop = program(
        "type Email = Annotated[str, MARK]", REGISTERED, "@dataclass\nclass Left: ...\ntype Event = Registered | Left"
    )
    async with Journal.open("memory://", keys=tmp_path / "keys") as journal:
        stream = journal.event_stream("customers", shop.Event)
        await stream.persist([shop.Registered("17", "ada@example.org"), shop.Left()])
        assert b"ada@" not in (await journal.store.read_stream("customers", after=0, limit=1)).records[0].payload
        await journal.forget("17")
        assert await stream.query().run_collect() == [shop.Registered("17", ""), shop.Left()]


@pytest.mark.parametrize(
    "email",
    [
        "@dataclass\nclass Box(Generic[T]):\n    content: Annotated[T, MARK]\nEmail = Box[str]",
        "@personal('id')\n@dataclass\nclass Email:\n    id: str\n    address: str",
        "Email = TypeVar('Email', bound=Annotated[str, MARK])",
        "Email = list[NewType('Address', Annotated[str, MARK])]",
        "Email = NewType('Email', list[Annotated[str, MARK]])",
        "type Email = list[Annotated[str, MARK]]",
        "type Tree[V] = list[Tree[V]] | Annotated[V, MARK]\nEmail = Tree[str]",
    ],
)
def test_a_mark_inside_a_field_is_rejected(program, email):
    with pytest.raises(TypeError, match="email has personal data inside"):
        marks_of(program(email, REGISTERED).Registered)


@pytest.mark.parametrize(
    "source",
    [
        f"Email = Annotated[str, Personal]\n{REGISTERED}",
        f"Email = str\n{REGISTERED} = MARK",
        "import msgspec\nclass Registered(msgspec.Struct):\n    customer: str\n    email: str = MARK",
        "import pydantic\nclass Registered(pydantic.BaseModel):\n    customer: str\n    email: str = MARK",
        "import attrs\n@attrs.define\nclass Registered:\n    customer: str\n    email: str = MARK",
        "@dataclass\nclass Base(Generic[T]):\n    email: T\nclass Registered(Base[Annotated[str, MARK]]): ...",
    ],
)
def test_a_mark_where_it_has_no_effect_is_rejected(program, source):
    with pytest.raises(TypeError, match=r"Registered.*Annotated\["):
        marks_of(program(source).Registered)


def test_a_field_that_is_encrypted_as_a_whole_may_contain_marks(program):
    inner = "@personal('id')\n@dataclass\nclass Address:\n    id: str\n    text: str\nEmail = list[Address]"
    (mark,) = marks_of(program(inner, "@personal('customer')", REGISTERED).Registered)
    assert mark.attribute == "email"


@pytest.mark.parametrize("email", ["NewType('Email', Annotated[str, MARK])", "Annotated[str, Personal]"])
async def test_events_that_were_stored_while_their_mark_was_ignored_still_read(program, email):
    shop = program(f"Email = {email}", REGISTERED)
    async with Journal.open("memory://") as journal:
        stored = UntypedEvent("Registered", {"customer": "17", "email": "ada"})
        await journal.event_stream("customers", UntypedEvent).persist(stored)
        stream = journal.event_stream("customers", shop.Registered)
        assert await stream.query().run_collect() == [shop.Registered("17", "ada")]


@pytest.mark.parametrize("unknown", ["'Unknown'", "Unknown"])
async def test_an_unknown_name_in_another_field_does_not_hide_a_mark(program, unknown, tmp_path):
    shop = program("Email = Annotated[str, MARK]", f"{REGISTERED}\n    other: {unknown} = None")
    with pytest.raises(TypeError, match="personal fields of Registered cannot be found"):
        marks_of(shop.Registered)
    async with Journal.open("memory://", keys=tmp_path / "keys") as journal:
        with pytest.raises((TypeError, EventEncodingError), match="Unknown"):
            await journal.event_stream("customers", shop.Registered).persist(shop.Registered("17", "ada@example.org"))


def test_an_alias_may_contain_itself(program):
    ints, texts = (program(f"type Tree[V] = list[Tree[V]] | V\nTotal = Tree[{t}]", BASKET) for t in ("int", "str"))
    assert marks_of(ints.Basket) == ()
    assert shape_of(ints.Basket) != shape_of(texts.Basket)


def test_a_snapshot_is_outdated_when_the_type_behind_an_alias_changes(program):
    saved = encoded_state(program("type Total = int", BASKET).Basket(3), 1)
    assert decoded_state(saved, program("Total = int", BASKET).Basket, StoredType("Basket", 1), 1).total == 3
    with pytest.raises(OutdatedStateError):
        decoded_state(saved, program("type Total = float", BASKET).Basket, StoredType("Basket", 1), 1)


@pytest.mark.parametrize(("last", "is_marked"), [("str", False), ("Annotated[str, MARK]", True)])
def test_a_class_that_many_fields_lead_to_is_searched_for_marks_once(program, last, is_marked):
    """There are 2**60 paths to the last class here. The types behind pydantic's `SecretStr` are like this."""
    levels = [f"@dataclass\nclass Level{n + 1}:\n    left: Level{n}\n    right: Level{n}" for n in range(60)]
    module = program(f"@dataclass\nclass Level0:\n    email: {last}", *levels)
    with pytest.raises(TypeError, match="has personal data inside") if is_marked else nullcontext():
        assert not marks_of(module.Level60)


@pytest.mark.slow
async def test_an_event_can_have_an_empty_secret_of_pydantic():
    class Invited(pydantic.BaseModel):
        password: pydantic.SecretStr | None = None

    async with Journal.open("memory://") as journal:
        stream = journal.event_stream("users", Invited)
        await stream.persist(Invited())
        assert await stream.query().run_collect() == [Invited()]
