"""A retry never changes its classes, so a write of another class under a used event id is refused, not dropped."""

import pickle
from dataclasses import dataclass

import pytest

from calliope import Condition, IdReusedError, Query, UntypedEvent, event

pytestmark = pytest.mark.anyio


@dataclass
class SeatsHeld:
    seats: int


@event(aliases="SeatsSettled")
@dataclass
class SeatsPaid:
    cents: int


Event = SeatsHeld | SeatsPaid


def plain(journal, event_type=Event):
    return journal.event_stream("order", event_type)


def replicated(journal, event_type=Event):
    return journal.replicated_event_stream("order", event_type, replica_id="till", follows="journal")


@pytest.mark.parametrize("open_stream", [plain, replicated])
@pytest.mark.parametrize("second", [SeatsPaid(40), [SeatsHeld(2), SeatsPaid(40)]])
async def test_an_id_of_another_class_is_refused_with_the_first_reply(journal, open_stream, second):
    first = await open_stream(journal).persist(SeatsHeld(2), event_id="17")
    with pytest.raises(IdReusedError, match=r"'17' was used for SeatsHeld .* not for SeatsPaid; nothing was") as raised:
        await open_stream(journal).persist(second, event_id="17")
    assert raised.value.reply == first
    assert str(pickle.loads(pickle.dumps(raised.value))) == str(raised.value)
    assert await open_stream(journal).query().run_collect() == [SeatsHeld(2)]


async def test_the_handle_need_not_know_the_class_that_has_the_id(journal):
    await plain(journal).persist(SeatsHeld(2), event_id="17")
    with pytest.raises(IdReusedError):
        await plain(journal, SeatsPaid).persist(SeatsPaid(40), event_id="17")
    with pytest.raises(IdReusedError):
        await plain(journal, UntypedEvent).persist(UntypedEvent("Cancelled", {}), event_id="17")


async def test_a_conditional_write_is_refused_too(journal):
    await plain(journal).persist(SeatsHeld(2), event_id="17")
    with pytest.raises(IdReusedError):
        await plain(journal).persist(SeatsPaid(40), event_id="17", unless=Condition(Query(types=SeatsHeld)))


@pytest.mark.parametrize("other_id", ["used", "new"])
async def test_persist_all_is_refused_if_one_change_reuses_an_id(journal, other_id):
    order, other = plain(journal), journal.event_stream("other", Event)
    await journal.persist_all(order.change(SeatsHeld(2), event_id="17"), other.change(SeatsHeld(1), event_id="used"))
    with pytest.raises(IdReusedError, match="'17' was used for SeatsHeld"):
        await journal.persist_all(
            other.change(SeatsHeld(1), event_id=other_id), order.change(SeatsPaid(40), event_id="17")
        )
    assert (await order.version(), await other.version()) == (1, 1)


@pytest.mark.parametrize("open_stream", [plain, replicated])
async def test_a_retry_may_have_other_values_and_the_new_name_of_its_class(journal, open_stream):
    first = await open_stream(journal, UntypedEvent).persist(UntypedEvent("SeatsSettled", {"cents": 1}), event_id="17")
    again = await open_stream(journal).persist(SeatsPaid(2), event_id="17")
    assert again.position == first.position
