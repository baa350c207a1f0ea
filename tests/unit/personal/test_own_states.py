"""A state that a program saves itself is checked, and encrypted with the keys of the people that its marks name."""

from dataclasses import dataclass, make_dataclass
from datetime import date, datetime
from functools import cached_property, partial
from typing import Annotated, NamedTuple, TypedDict
from zoneinfo import ZoneInfo

import pydantic
import pytest

from calliope import Journal, KeyStoreError
from calliope.inspection import remains_of
from calliope.personal import Personal
from tests.unit.personal.own_states import Email, Order, check_own_states, loaded, saved
from tests.unit.personal.people import ADA, MessageSent, Registered, files_with, opened

pytestmark = pytest.mark.anyio


@pytest.fixture
async def memory_journal():
    async with Journal.open("memory://") as journal:
        yield journal


class Contact(TypedDict):
    customer_id: str
    email: Email


class Pair(NamedTuple):
    customer_id: str
    email: Email


class Model(pydantic.BaseModel):
    customer_id: str
    email: Email | None


@dataclass
class Patient:
    customer_id: str
    born: Annotated[date, Personal("customer_id")]  # an event would need `forgotten=`
    email: str


@dataclass
class Holder[T]:
    customer_id: str
    value: T


@dataclass
class EmailHolder(Holder[Email]):
    pass


@dataclass
class Customer:
    id: str
    email: Email


def holding(hint, value):
    return make_dataclass("State", [("customer_id", str), ("value", hint)])("ada", value)


CONTACT = {"customer_id": "ada", "email": ADA}
NAMING = {
    "nested": (holding(frozendict[str, list[Order]], frozendict(open=[Order("ada", ADA)])), None),
    "in a list": (holding(list[Email], [ADA]), None),
    "in a union": (Model(**CONTACT), None),
    "without a replacement": (Patient("ada", date(1815, 12, 10), ADA), None),
    "in a base": (EmailHolder("ada", ADA), None),
    "whole class": (MessageSent("bob", "ada", ADA), None),
    "named tuple": (holding(Pair, Pair("ada", ADA)), None),
    "typed dict": (holding(list[Contact], [CONTACT]), None),
    "plain data": ({"first": CONTACT}, dict[str, Contact]),
}


@pytest.mark.slow
async def test_a_snapshot_is_erased_with_its_person_and_no_other(tmp_path):
    await check_own_states(partial(opened, tmp_path))


@pytest.mark.slow
@pytest.mark.parametrize("place", NAMING)
async def test_a_mark_counts_at_any_depth(tmp_path, place):
    state, state_type = NAMING[place]
    async with opened(tmp_path) as journal:
        await saved(journal, state, state_type=state_type)
        await journal.forget("grace")
        assert await loaded(journal, state_type or type(state)) == state
        await journal.forget("ada")
        assert await loaded(journal, state_type or type(state)) is None
    assert not files_with(ADA, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize(("state", "state_type"), [(Customer("ada", ADA), Customer), ({"ada": ADA}, dict[str, Email])])
async def test_a_mark_that_names_no_person_uses_the_keys_of_the_events_or_that_for_anybody(tmp_path, state, state_type):
    async with opened(tmp_path) as journal:
        await journal.event_stream("own", Registered).persist(Registered("ada", ADA))
        for stream_id in ("own", "other"):
            await saved(journal, state, stream_id, state_type=state_type)
        assert await loaded(journal, state_type, "other") == state
        await journal.forget("grace")
        assert [await loaded(journal, state_type, each) for each in ("own", "other")] == [state, None]
        await journal.forget("ada")
        assert await loaded(journal, state_type, "own") is None
    async with opened(tmp_path) as journal:  # no key of the events is left
        await saved(journal, state, "own", state_type=state_type)
    assert not files_with(ADA, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("state", [Order("ada", ""), holding(list[Email], [""]), Model(customer_id="ada", email=None)])
async def test_a_replacement_value_gives_a_forgotten_person_no_new_key(tmp_path, state):
    async with opened(tmp_path) as journal:
        await saved(journal, Order("ada", ADA), "earlier")
        await journal.forget("ada")
    async with opened(tmp_path) as journal:
        await saved(journal, state)
        assert await loaded(journal, type(state)) == state
        assert not await remains_of(journal, "ada")


async def test_personal_data_need_a_key_store(memory_journal):
    with pytest.raises(KeyStoreError, match=r"nothing was written.*keys="):
        await saved(memory_journal, Order("ada", ADA))
    assert await memory_journal.snapshots.list_snapshots("order") == []


async def test_a_time_in_a_zone_is_refused(memory_journal):
    with pytest.raises(ValueError, match="Keep the time in UTC"):
        await saved(memory_journal, holding(datetime, datetime(2027, 1, 5, tzinfo=ZoneInfo("Europe/Berlin"))))


async def test_a_cached_property_is_accepted_and_a_shared_object_stays_one(memory_journal):
    @dataclass
    class Cart:
        prices: list[int]
        shown: list[int]

        @cached_property
        def total(self):
            return sum(self.prices)

    cart = Cart(prices := [1, 2], prices)
    assert cart.total == 3
    await saved(memory_journal, cart)
    read = await loaded(memory_journal, Cart)
    assert read == cart
    assert read.prices is read.shown
